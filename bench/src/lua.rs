//! The Lua scripts that `--data` measures. They are called by EVALSHA, as client libraries do.

use crate::error::BenchError;
use crate::script::Script;
use sha1::{Digest, Sha1};
use std::sync::LazyLock;

/// A script and its SHA1.
struct Loaded {
    code: &'static str,
    sha: String,
}

type Lua = LazyLock<Loaded>;

fn loaded(code: &'static str) -> Loaded {
    Loaded { code, sha: base16ct::lower::encode_string(&Sha1::digest(code)) }
}

static RATE_LIMIT: Lua = Lua::new(|| {
    loaded(
        "local c = redis.call('INCR', KEYS[1]) if c == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return c",
    )
});
static RELEASE_LOCK: Lua = Lua::new(|| {
    loaded("if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0")
});
static JOB_QUEUE: Lua = Lua::new(|| loaded(include_str!("job_queue.lua")));
static THOUSAND_GETS: Lua =
    Lua::new(|| loaded("local t = {} for i = 1, 1000 do t[i] = redis.call('GET', 'key:' .. i) end return t"));
static JSON: Lua = Lua::new(|| loaded("return #cjson.encode(cjson.decode(redis.call('GET', KEYS[1])))"));
static MSGPACK: Lua =
    Lua::new(|| loaded("return #cmsgpack.pack(cmsgpack.unpack(redis.call('GET', KEYS[1])))"));
static READ_LIST: Lua = Lua::new(|| loaded("return #redis.call('LRANGE', KEYS[1], 0, -1)"));
static ADDITIONS: Lua = Lua::new(|| loaded("local s = 0 for i = 1, 10000000 do s = s + i end return s"));
static COROUTINES: Lua = Lua::new(|| {
    loaded(
        "local next = coroutine.wrap(function() for i = 1, 100000 do coroutine.yield(i) end end)
         local s = 0 for i = 1, 100000 do s = s + next() end
         for i = 1, 5000 do s = s + select(2, coroutine.resume(coroutine.create(function(a) return a end), i)) end
         return s",
    )
});
/// The CRC-32 of a text, bit by bit.
static BITS: Lua = Lua::new(|| {
    loaded(
        "local text, crc = string.rep('0123456789', 1000), -1
         for i = 1, #text do
           crc = bit.bxor(crc, text:byte(i))
           for _ = 1, 8 do crc = bit.bxor(bit.rshift(crc, 1), bit.band(0xEDB88320, -bit.band(crc, 1))) end
         end
         return bit.tohex(bit.bnot(crc))",
    )
});
static SHA_256: Lua = Lua::new(|| loaded(include_str!("sha256.lua")));

/// Stores an order with 190 items as JSON, and one with 280 as MessagePack. Each has about 10 KB.
const STORE_DOCUMENTS: &str = "local function order(count)
      local items = {}
      for i = 1, count do items[i] = {sku = 'item-' .. i, qty = i, price = i + 0.99, new = i % 2 == 0} end
      return {id = 123, name = 'Jane Doe', tags = {'a', 'b'}, address = {zip = '12345'}, items = items}
    end
    redis.call('SET', KEYS[1], cjson.encode(order(190)))
    redis.call('SET', KEYS[2], cmsgpack.pack(order(280)))";

/// The options of a job in MessagePack: `{attempts = 3, priority = 0}`.
const JOB_OPTIONS: &[u8] = b"\x82\xa8attempts\x03\xa8priority\x00";

/// Loads the scripts, and stores the data that they read.
pub fn prepare(s: &mut Script<'_>) -> Result<(), BenchError> {
    for lua in [
        &RATE_LIMIT,
        &RELEASE_LOCK,
        &JOB_QUEUE,
        &THOUSAND_GETS,
        &JSON,
        &MSGPACK,
        &READ_LIST,
        &ADDITIONS,
        &COROUTINES,
        &BITS,
        &SHA_256,
    ] {
        s.send(&["SCRIPT", "LOAD", lua.code])?;
    }
    for n in 0..20_000 {
        let job = format!(r#"{{"type":"email","id":"{n:07}","payload":"{}"}}"#, "x".repeat(300));
        s.send(&["RPUSH", "similar", &job])?;
    }
    for n in 0..200_000 {
        s.words(&format!("SET lock:{n} token:{n}"))?;
    }
    s.send(&["EVAL", STORE_DOCUMENTS, "2", "json", "msgpack"])
}

pub fn limit_rate(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    s.words(&format!("EVALSHA {} 1 limit:{} 1000", RATE_LIMIT.sha, n % 10_000))
}

pub fn release_lock(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    s.words(&format!("EVALSHA {} 1 lock:{n} token:{n}", RELEASE_LOCK.sha))
}

pub fn add_or_take_job(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    let action = if n.is_multiple_of(2) { "add" } else { "take" };
    let words = format!(
        r#"EVALSHA {} 5 q:wait q:active q:meta q:id q:events {action} q: {} {{"to":"user{n}@example.com"}}"#,
        JOB_QUEUE.sha,
        1_700_000_000_000 + n
    );
    s.send(&words.split(' ').map(str::as_bytes).chain([JOB_OPTIONS]).collect::<Vec<_>>())
}

pub fn thousand_gets(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &THOUSAND_GETS.sha, "0"])
}

pub fn recode_json(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &JSON.sha, "1", "json"])
}

pub fn recode_msgpack(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &MSGPACK.sha, "1", "msgpack"])
}

pub fn read_similar_strings(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &READ_LIST.sha, "1", "similar"])
}

pub fn add_numbers(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &ADDITIONS.sha, "0"])
}

pub fn switch_coroutines(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &COROUTINES.sha, "0"])
}

pub fn combine_bits(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &BITS.sha, "0"])
}

pub fn hash_text(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    s.send(&["EVALSHA", &SHA_256.sha, "0", &"0123456789".repeat(1000)])
}
