//! Clients move tokens from key to key, with all commands that can do so atomically. A transaction or script that
//! reads all keys must find all tokens, or none after FLUSHALL.

use super::{Connection, Run, number};
use balas_tests::resp::Value;
use std::io;
use std::thread::{Scope, ScopedJoinHandle};

/// The number of keys of each kind. They have different slots.
const KEYS: usize = 6;
const TOKENS: i64 = 60;
/// Connections that move tokens of one kind.
const MOVERS: usize = 3;

/// A type of values, and the commands that create, move and count its tokens.
struct Kind {
    name: &'static str,
    mover: fn(&mut Connection, &mut fastrand::Rng, &str, &str) -> io::Result<()>,
    /// Lua code that creates the tokens.
    create: &'static str,
    /// The command that returns the number of tokens of a key.
    count: &'static str,
    /// The command that lists the tokens of a key, if they have unique names.
    list: Option<fn(&str) -> Vec<String>>,
}

const KINDS: &[Kind] = &[
    Kind {
        name: "counter",
        mover: move_count,
        create: "for i = 1, ARGV[1] do redis.call('INCR', KEYS[i % #KEYS + 1]) end",
        count: "GET",
        list: None,
    },
    Kind {
        name: "list",
        mover: move_element,
        create: "for i = 1, ARGV[1] do redis.call('RPUSH', KEYS[i % #KEYS + 1], i) end",
        count: "LLEN",
        list: Some(|key| ["LRANGE", key, "0", "-1"].map(str::to_owned).to_vec()),
    },
    Kind {
        name: "set",
        mover: move_set_member,
        create: "for i = 1, ARGV[1] do redis.call('SADD', KEYS[i % #KEYS + 1], i) end",
        count: "SCARD",
        list: Some(|key| ["SMEMBERS", key].map(str::to_owned).to_vec()),
    },
    Kind {
        name: "zset",
        mover: move_zset_member,
        create: "for i = 1, ARGV[1] do redis.call('ZADD', KEYS[i % #KEYS + 1], i, 'm' .. i) end",
        count: "ZCARD",
        list: Some(|key| ["ZRANGE", key, "0", "-1"].map(str::to_owned).to_vec()),
    },
    Kind {
        name: "hash",
        mover: move_field,
        create: "for i = 1, ARGV[1] do redis.call('HSET', KEYS[i % #KEYS + 1], 'f' .. i, i) end",
        count: "HLEN",
        list: Some(|key| ["HKEYS", key].map(str::to_owned).to_vec()),
    },
    Kind {
        name: "stream",
        mover: move_entry,
        create: "for i = 1, ARGV[1] do redis.call('XADD', KEYS[i % #KEYS + 1], '*', 'token', i) end",
        count: "XLEN",
        list: None,
    },
];

impl Kind {
    fn keys(&self) -> Vec<String> {
        (0..KEYS).map(|n| format!("{}:{n}", self.name)).collect()
    }
}

/// Moves a token of a counter with a transaction, a transaction with WATCH, or a script.
fn move_count(c: &mut Connection, rng: &mut fastrand::Rng, from: &str, to: &str) -> io::Result<()> {
    match rng.u8(..3) {
        0 => {
            c.call(&["WATCH", from, to])?;
            let [has, gets] = [c.call(&["GET", from])?, c.call(&["GET", to])?];
            if number(&has) == 0 || from == to {
                return c.call(&["UNWATCH"]).map(drop);
            }
            let (less, more) = ((number(&has) - 1).to_string(), (number(&gets) + 1).to_string());
            c.transaction(&[&["SET", from, &less], &["SET", to, &more]]).map(drop)
        }
        1 => c.transaction(&[&["DECR", from], &["INCR", to]]).map(drop),
        _ => c
            .script(
                "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])",
                &[from, to],
                &["2"],
            )
            .map(drop),
    }
}

fn move_element(c: &mut Connection, rng: &mut fastrand::Rng, from: &str, to: &str) -> io::Result<()> {
    let ends = ["LEFT", "RIGHT"];
    let [one, other] = [ends[rng.usize(..2)], ends[rng.usize(..2)]];
    match rng.u8(..5) {
        0 => c.call(&["RPOPLPUSH", from, to]),
        1 => c.call(&["LMOVE", from, to, one, other]),
        2 => c.call(&["BLMOVE", from, to, one, other, "0.01"]),
        3 => c.call(&["BRPOPLPUSH", from, to, "0.01"]),
        _ => c.script(
            "local v = redis.call('LPOP', KEYS[1], ARGV[1])
             if v then return redis.call('RPUSH', KEYS[2], unpack(v)) end",
            &[from, to],
            &["3"],
        ),
    }
    .map(drop)
}

fn move_set_member(c: &mut Connection, rng: &mut fastrand::Rng, from: &str, to: &str) -> io::Result<()> {
    if rng.bool() {
        let member = rng.i64(1..=TOKENS).to_string();
        return c.call(&["SMOVE", from, to, &member]).map(drop);
    }
    c.script(
        "local v = redis.call('SPOP', KEYS[1]) if v then redis.call('SADD', KEYS[2], v) end",
        &[from, to],
        &[],
    )
    .map(drop)
}

fn move_zset_member(c: &mut Connection, rng: &mut fastrand::Rng, from: &str, to: &str) -> io::Result<()> {
    let pop = ["ZPOPMIN", "ZPOPMAX"][rng.usize(..2)];
    c.script(
        "local v = redis.call(ARGV[1], KEYS[1]) if v[1] then redis.call('ZADD', KEYS[2], v[2], v[1]) end",
        &[from, to],
        &[pop],
    )
    .map(drop)
}

fn move_field(c: &mut Connection, rng: &mut fastrand::Rng, from: &str, to: &str) -> io::Result<()> {
    let field = format!("f{}", rng.i64(1..=TOKENS));
    if rng.bool() {
        c.call(&["WATCH", from])?;
        let value = c.call(&["HGET", from, &field])?;
        let Some(value) = value.bytes().map(|value| String::from_utf8_lossy(value).into_owned()) else {
            return c.call(&["UNWATCH"]).map(drop);
        };
        return c.transaction(&[&["HDEL", from, &field], &["HSET", to, &field, &value]]).map(drop);
    }
    c.script(
        "local v = redis.call('HGET', KEYS[1], ARGV[1])
         if v then redis.call('HDEL', KEYS[1], ARGV[1]) redis.call('HSET', KEYS[2], ARGV[1], v) end",
        &[from, to],
        &[&field],
    )
    .map(drop)
}

fn move_entry(c: &mut Connection, _: &mut fastrand::Rng, from: &str, to: &str) -> io::Result<()> {
    c.script(
        "local e = redis.call('XRANGE', KEYS[1], '-', '+', 'COUNT', 1)[1]
         if e then redis.call('XDEL', KEYS[1], e[1]) redis.call('XADD', KEYS[2], '*', unpack(e[2])) end",
        &[from, to],
        &[],
    )
    .map(drop)
}

pub(crate) fn start<'scope>(
    scope: &'scope Scope<'scope, '_>,
    run: &'scope Run,
) -> Vec<ScopedJoinHandle<'scope, ()>> {
    let mut threads = Vec::new();
    for kind in KINDS {
        run.count(kind.name, 0);
        for mover in 0..MOVERS {
            threads.push(scope.spawn(move || {
                let (keys, mut rng) = (kind.keys(), run.rng(kind.name, mover));
                run.repeat(|connection| {
                    let [from, to] = [&keys[rng.usize(..KEYS)], &keys[rng.usize(..KEYS)]];
                    (kind.mover)(connection, &mut rng, from, to)?;
                    run.count(kind.name, 1);
                    Ok(())
                });
            }));
        }
    }
    threads.push(scope.spawn(move || {
        let mut connection = run.connect();
        while run.is_running() {
            KINDS.iter().for_each(|kind| check_and_create(run, &mut connection, kind));
        }
    }));
    threads
}

/// Checks the tokens of a kind with a transaction and with a script, which creates them if there are none.
fn check_and_create(run: &Run, connection: &mut Connection, kind: &Kind) {
    let keys = kind.keys();
    check_kind(run, connection, kind);
    let names: Vec<&str> = keys.iter().map(String::as_str).collect();
    let count = format!(
        "local sum = 0
         for _, key in ipairs(KEYS) do sum = sum + (tonumber(redis.call('{}', key)) or 0) end
         if sum == 0 then {} end
         return sum",
        kind.count, kind.create
    );
    let sum = connection.script(&count, &names, &[&TOKENS.to_string()]);
    let sum = sum.expect("this client is not killed").as_i64().expect("a sum");
    assert!(sum == 0 || sum == TOKENS, "seed {}: a script finds {sum} of {}", run.seed, kind.name);
}

/// Reads all keys of a kind with a transaction, and checks the number of tokens.
fn check_kind(run: &Run, connection: &mut Connection, kind: &Kind) {
    let keys = kind.keys();
    let counts: Vec<[&str; 2]> = keys.iter().map(|key| [kind.count, key]).collect();
    let lists: Vec<Vec<String>> =
        kind.list.iter().flat_map(|list| keys.iter().map(|key| list(key))).collect();
    let lists: Vec<Vec<&str>> = lists.iter().map(|argv| argv.iter().map(String::as_str).collect()).collect();
    let commands: Vec<&[&str]> =
        counts.iter().map(<[_; 2]>::as_slice).chain(lists.iter().map(Vec::as_slice)).collect();
    let replies =
        connection.transaction(&commands).expect("this client is not killed").expect("there is no WATCH");
    let sum: i64 = replies[..KEYS].iter().map(number).sum();
    let seed = run.seed;
    assert!(sum == TOKENS || sum == 0, "seed {seed}: {sum} of {}: {replies:?}", kind.name);
    if kind.list.is_some() {
        let mut members: Vec<String> =
            replies[KEYS..].iter().flat_map(|reply| reply.items().iter().map(Value::to_string)).collect();
        let all = members.len();
        members.sort();
        members.dedup();
        assert_eq!((members.len(), all), (sum as usize, sum as usize), "seed {seed}: {}", kind.name);
    }
}

/// Checks the tokens after the run.
pub(crate) fn check(run: &Run) {
    let mut connection = run.connect();
    KINDS.iter().for_each(|kind| check_kind(run, &mut connection, kind));
}
