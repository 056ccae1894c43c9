//! Which commands abort a WATCH and invalidate client-side caches, compared with stock servers.

use balas_tests::resp::{Client, Value, split_line};
use balas_tests::server::{Kind, Server, stock_is_7_0};

/// Creates the keys before each command. `no` does not exist.
const DATASET: &str = "FLUSHALL; SET s 1; SET t text EX 1000; RPUSH l a b c; RPUSH l1 a; SADD e a b c; SADD e1 a; \
    ZADD z 1 a 2 b; HSET h a 1 b text; GEOADD g 1 1 a; PFADD p a; PFADD p1 a; PFCOUNT p1; XADD x 1 a b; XADD x 2 a b; \
    XADD x 3 a b; XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 2 STREAMS x >; XDEL x 2; XGROUP CREATE x end $";
const KEYS: [&str; 13] = ["s", "t", "l", "l1", "e", "e1", "z", "h", "g", "p", "p1", "x", "no"];

/// Commands with and without a change. `a & b` runs `a` before the keys are watched. `DUMPED` is a payload of DUMP.
const OF_REDIS_7: &str = "
    SET s 1; SET s 2 NX; SET no 2 XX; SET l 2 GET; SET no 2 NX EX 9; SET t 2 KEEPTTL; SETNX s 1; SETNX no 1; SETEX s 9 1
    SETEX s 0 1; PSETEX s 9000 1; GETSET s 1; GETSET l 1; GETDEL s; GETDEL no; GETEX s; GETEX s EX 9; GETEX s PERSIST
    GETEX t PERSIST; GETEX s PXAT 1; MSET s 1 no 2 s 3; MSETNX no 1 s 2; MSETNX no 1; APPEND s ''; APPEND no a; APPEND l a
    SETRANGE s 0 1; SETRANGE s 0 ''; SETRANGE no 0 ''; INCR s; INCR t; DECR no; INCRBY s 0; INCRBY s 9223372036854775807
    DECRBY s 1; INCRBYFLOAT s 0; INCRBYFLOAT t 1; SETBIT s 0 1; SETBIT s 0 0; SETBIT s 99 0; SETBIT no 0 0; SETBIT l 0 0
    BITFIELD s SET u8 0 1; BITFIELD s SET u8 0 49; BITFIELD s GET u8 0; BITFIELD s OVERFLOW FAIL INCRBY u8 0 999
    BITOP NOT no s; BITOP NOT s no; BITOP NOT no no
    PFADD p a; PFADD p b; PFADD no; PFADD t a; PFCOUNT p; PFCOUNT p1; PFCOUNT p p1; PFMERGE p p1; PFMERGE no; PFMERGE t p
    PFDEBUG TODENSE p; PFDEBUG GETREG p; PFDEBUG ENCODING p
    DEL s no l; DEL no; UNLINK s; UNLINK no; EXPIRE s 9; EXPIRE s 9 XX; EXPIRE no 9; PEXPIRE s -1; EXPIREAT t 1 GT
    PEXPIREAT t 1; PERSIST t; PERSIST s; RENAME s no; RENAME s t; RENAME s s; RENAME no s; RENAMENX s t; RENAMENX s no
    COPY s no; COPY s t; COPY s t REPLACE; COPY no s; COPY s other DB 1; MOVE s 1; MOVE no 1; COPY s s DB 1 & MOVE s 1
    RESTORE no 0 DUMPED; RESTORE s 0 DUMPED; RESTORE s 0 DUMPED REPLACE; RESTORE s 1 DUMPED REPLACE ABSTTL
    RESTORE no 1 DUMPED ABSTTL; RESTORE-ASKING no 0 DUMPED; RESTORE s 0 damaged REPLACE; MIGRATE 127.0.0.1 0 no 0 1
    SORT l ALPHA; SORT l ALPHA STORE no; SORT no STORE s; SORT no STORE no; SORT l STORE s
    FLUSHDB; FLUSHALL; SWAPDB 0 0; DEBUG POPULATE 1; DEBUG RELOAD
    LPUSH l a; LPUSH s a; RPUSH no a; LPUSHX no a; RPUSHX l a; LPOP l; LPOP l 0; LPOP no; RPOP l1; RPOP l 9; LSET l 0 a
    LSET l 9 a; LINSERT l AFTER a b; LINSERT l AFTER q b; LREM l 0 a; LREM l 0 q; LREM l1 0 a; LTRIM l 0 -1; LTRIM l 1 1
    LTRIM l 1 0; LTRIM no 0 0; LMOVE l l1 LEFT LEFT; LMOVE l1 no LEFT LEFT; LMOVE l1 l1 LEFT RIGHT; LMOVE l s LEFT LEFT
    RPOPLPUSH no l; RPOPLPUSH l no; LMPOP 3 no l l1 LEFT; LMPOP 1 no LEFT; BLPOP no l l1 0; BRPOP l1 0; BLPOP no 0.001
    BLMOVE l no LEFT LEFT 0; BRPOPLPUSH l s 0; BLMPOP 0 2 l l1 LEFT COUNT 9
    SADD e a; SADD e a q; SADD no a; SADD s a; SREM e a; SREM e q; SREM e1 a; SMOVE e e1 a; SMOVE e e1 b; SMOVE e e1 q
    SMOVE e e a; SMOVE e1 no a; SMOVE e s a; SPOP e; SPOP e 0; SPOP e 2; SPOP e 9; SPOP no; SUNIONSTORE e e e1
    SINTERSTORE s e no; SINTERSTORE no e no; SDIFFSTORE no e e1
    ZADD z 1 a; ZADD z 3 a; ZADD z NX 3 a; ZADD z XX 3 q; ZADD z XX 3 a; ZADD no XX 1 a; ZADD z GT 0 a; ZINCRBY z 0 a
    ZINCRBY z 1 a; ZADD z inf a & ZINCRBY z -inf a; ZREM z a; ZREM z q; ZREMRANGEBYRANK z 0 -1; ZREMRANGEBYRANK z 8 9
    ZREMRANGEBYSCORE z 1 1; ZREMRANGEBYSCORE z 8 9; ZREMRANGEBYLEX z - +; ZREMRANGEBYLEX z + -; ZPOPMIN z; ZPOPMIN z 0
    ZPOPMAX z 9; ZPOPMAX no; ZMPOP 3 no z g MIN; BZPOPMIN no z g 0; BZPOPMAX g 0; BZMPOP 0 2 z g MAX; ZUNIONSTORE z 1 z
    ZINTERSTORE no 2 z no; ZDIFFSTORE s 2 z z; ZRANGESTORE no z 0 0; ZRANGESTORE s z 8 9; ZRANGESTORE no z 8 9
    GEOADD g 1 1 a; GEOADD g 2 2 a; GEOADD g NX 2 2 a; GEORADIUS g 1 1 9 km; GEORADIUS g 1 1 9 km STORE no
    GEORADIUSBYMEMBER g a 9 km STOREDIST z; GEOSEARCHSTORE s g FROMLONLAT 9 9 BYRADIUS 1 m
    HSET h a 1; HSET s a 1; HMSET no a 1; HSETNX h a 2; HSETNX h q 2; HDEL h q; HDEL h a; HDEL h a b; HINCRBY h a 0
    HINCRBY h b 1; HINCRBYFLOAT h a 0; HINCRBYFLOAT h b 1
    XADD x 4 a b; XADD x 1 a b; XADD no 1 a b; XADD no NOMKSTREAM 1 a b; XADD x MAXLEN 0 4 a b; XTRIM x MAXLEN 9
    XTRIM x MAXLEN 1; XDEL x 1; XDEL x 9; XSETID x 9; XSETID x 1; XGROUP CREATE x new 0; XGROUP CREATE x g 0
    XGROUP CREATE no g 0 MKSTREAM; XGROUP SETID x g 0; XGROUP DESTROY x g; XGROUP DESTROY x q; XGROUP CREATECONSUMER x g c
    XGROUP CREATECONSUMER x g d; XGROUP DELCONSUMER x g c; XGROUP DELCONSUMER x g d; XREADGROUP GROUP g c STREAMS x >
    XREADGROUP GROUP g c STREAMS x 0; XREADGROUP GROUP end c STREAMS x >; XACK x g 1; XACK x g 9; XCLAIM x g d 0 1
    XGROUP CREATECONSUMER x end c & XREADGROUP GROUP end c BLOCK 1 STREAMS x >; XCLAIM x g c 0 2; XCLAIM x g c 0 9
    XCLAIM x g c 0 9 LASTID 3; XAUTOCLAIM x g d 0 0; XAUTOCLAIM x g c 0 9
    EVAL redis.call('sadd','e','a')redis.call('del','s')redis.pcall('incr','t') 3 e s t";

const OF_REDIS_8: &str = "
    SET s 2 IFEQ 1; SET s 2 IFEQ 2; DELEX s IFEQ 1; DELEX s IFEQ 2; MSETEX 2 s 1 no 2 EX 9; MSETEX 2 s 1 no 2 NX
    INCREX s; INCREX t; INCREX s BYINT 9 UBOUND 2
    HEXPIRE h 9 FIELDS 1 a; HEXPIRE h 9 FIELDS 1 q; HPEXPIRE h 9000 XX FIELDS 1 a; HEXPIREAT h 1 FIELDS 2 a b
    HPEXPIREAT no 1 FIELDS 1 a; HPERSIST h FIELDS 1 a; HEXPIRE h 9 FIELDS 1 a & HPERSIST h FIELDS 1 a; HGETDEL h FIELDS 1 a
    HGETDEL h FIELDS 1 q; HGETEX h FIELDS 1 a; HGETEX h EX 9 FIELDS 1 a; HGETEX h PERSIST FIELDS 1 a
    HGETEX h PXAT 1 FIELDS 1 a; HSETEX h EX 9 FIELDS 1 a 1; HSETEX h FNX FIELDS 1 a 1; HSETEX no FXX FIELDS 1 a 1
    HSETEX h PXAT 1 FIELDS 1 a 1
    XDELEX x IDS 1 1; XDELEX x IDS 1 9; XDELEX x ACKED IDS 1 1; XDELEX x DELREF IDS 1 2; XACKDEL x g IDS 1 1
    XACKDEL x g IDS 1 2; XACKDEL x g IDS 1 9; XACKDEL x q IDS 1 1; XTRIM x MAXLEN 0 DELREF; XTRIM x MAXLEN 9 ACKED
    XADD x IDMP p i * a b; XADD x IDMP p i * a b & XADD x IDMP p i * a b; XIDMPRECORD x p i 1
    XIDMPRECORD x p i 1 & XIDMPRECORD x p i 1; XCFGSET x IDMP-MAXSIZE 5; XCFGSET x IDMP-MAXSIZE 5 & XCFGSET x IDMP-MAXSIZE 5
    XNACK x g FAIL IDS 1 1; XNACK x g FAIL IDS 1 9; XREADGROUP GROUP g c CLAIM 0 STREAMS x >
    XREADGROUP GROUP end c CLAIM 0 STREAMS x >
    ARSET no 0 a; ARSET s 0 a; ARMSET no 0 a; ARMSET no x a; ARINSERT no a; ARRING no 1 a; ARSEEK no 1; ARDEL no 0
    ARSET no 0 a & ARSET no 0 a; ARSET no 0 a & ARSEEK no 0; ARSET no 0 a & ARDEL no 1; ARSET no 0 a & ARDEL no 0
    ARSET no 0 a & ARDELRANGE no 1 9; ARSET no 0 a b & ARDELRANGE no 1 9
    VADD no VALUES 1 1 a; VADD no VALUES 1 1 a & VADD no VALUES 1 1 b
    VADD no VALUES 1 1 a & VREM no a; VADD no VALUES 1 1 a & VSETATTR no a x";

const OF_VALKEY_9: &str =
    "DELIFEQ s 1; DELIFEQ s 2; SET s 1 PXAT 1; SET no 1 PXAT 1; HSETEX h NX FIELDS 1 a 1";

/// Commands that the stock servers of the tests lack. `a = b`: clients notice the same of `a` as of the older command `b`.
const OF_NEWEST: &str = "
    PHSET no a FIELDS 1 f 1 = SET no 1; PHSET no a FXX FIELDS 1 f 1 = PING; PHMSET s a FIELDS 1 f 1 = LPUSH s a
    PHSET no a FIELDS 1 f 1 & PHSET no a FNX FIELDS 1 f 1 = PING; PHSET no a FIELDS 1 f 1 & PHDEL no a g = PING
    PHSET no a FIELDS 1 f 1 & PHDEL no a = SET no 1; PHSET no ab FIELDS 1 f 1 & PHPATHDEL no a = PING
    PHSET no ab FIELDS 1 f 1 & PHPATHDEL no a WITHSUBPATHS = SET no 1
    RESTORE-PARTS no = DEL no; RESTORE-PARTS s = LPUSH s a
    BLESS SET s NO-EVICT = SET s 1; BLESS CLEAR s NO-EVICT = PING; BLESS SET s NO-EVICT & BLESS CLEAR s NO-EVICT = SET s 1
    HIMPORT PREPARE f a & HIMPORT SET h f 1 = HSET h a 1; HIMPORT PREPARE f a & HIMPORT SET s f 1 = HSET s a 1
    BITCONVERT s = GET s; BITCONVERT no = SET no ''; BITCONVERT l = GET l; BITROAROP NOT no s = BITOP NOT no s
    LMOVEM l l1 LEFT LEFT COUNT 2 OBO = LMOVE l l1 LEFT LEFT; LMOVEM l1 l LEFT LEFT EXACTLY 2 OBO = PING
    LMOVEM l s LEFT LEFT = LMOVE l s LEFT LEFT; BLMOVEM l1 no LEFT LEFT 0 = LMOVE l1 no LEFT LEFT
    ZMOVE z g MIN = DEL g z; ZMOVE z z MIN = PING; ZMOVE z s MIN = ZCARD s; BZMOVE z no MAX 0 = MSET no 1 z 1
    ZMOVEMEMBER z g MEMBERS 1 a = DEL g z; ZMOVEMEMBER z g NX MEMBERS 1 a = PING; MOVE s 1 REPLACE = MOVE s 1
    SADDEX e EX 9 MEMBERS 1 a = SADD e q; SADDEX e MEMBERS 1 a = PING; SADDEX no PXAT 1 MEMBERS 1 a = PING
    SEXPIRE e 9 MEMBERS 1 a = SADD e q; SPEXPIRE e 9000 XX MEMBERS 1 a = PING; SEXPIREAT e1 1 MEMBERS 1 a = DEL e1
    SPEXPIREAT no 1 MEMBERS 1 a = PING; SPERSIST e MEMBERS 1 a = PING; SEXPIRE e 999 MEMBERS 1 a & SPERSIST e MEMBERS 1 a = DEL e
    SEXPIRE e 999 MEMBERS 1 a & SUNIONSTORE no e = SUNIONSTORE no e";

/// Changes that Redis hides from WATCH and from caches. Clients notice them like any other change of the key, as in Valkey 9.2.
const HIDDEN_BY_REDIS: &str = "
    PFDEBUG TODENSE p; PFDEBUG GETREG p; XSETID x 9; XGROUP CREATE x new 0; XGROUP SETID x g 0; XGROUP DESTROY x g
    XGROUP CREATECONSUMER x g d; XGROUP DELCONSUMER x g c; XREADGROUP GROUP g c STREAMS x >; XREADGROUP GROUP g c STREAMS x 0
    XREADGROUP GROUP end c STREAMS x >; XACK x g 1; XCLAIM x g d 0 1; XCLAIM x g c 0 2; XCLAIM x g c 0 9 LASTID 3
    XAUTOCLAIM x g d 0 0; XDELEX x DELREF IDS 1 2; XACKDEL x g IDS 1 2; XIDMPRECORD x p i 1; XCFGSET x IDMP-MAXSIZE 5
    XNACK x g FAIL IDS 1 1; XREADGROUP GROUP g c CLAIM 0 STREAMS x >; XREADGROUP GROUP end c CLAIM 0 STREAMS x >
    XADD x IDMP p i * a b & XADD x IDMP p i * a b";

fn lines(table: &str) -> impl Iterator<Item = &str> {
    table.split([';', '\n']).map(str::trim).filter(|line| !line.is_empty())
}

/// What other clients notice of a command.
#[derive(PartialEq, Debug)]
struct Noticed {
    has_failed: bool,
    /// The keys whose WATCH makes EXEC fail.
    aborted: Vec<&'static str>,
    invalidations: Vec<Value>,
}

/// A server with one client that writes, one that caches all keys, and one for each key that watches it.
struct Observed {
    _server: Server,
    writer: Client,
    tracker: Client,
    watchers: [Client; KEYS.len()],
}

impl Observed {
    fn start(kind: Kind, directives: &[&str]) -> Observed {
        let server = Server::start(kind, &[directives, &["enable-debug-command yes", "hz 500"]].concat());
        let mut tracker = server.client();
        tracker.call_line("HELLO 3");
        tracker.ok(&["CLIENT", "TRACKING", "ON"]);
        Observed {
            writer: server.client(),
            tracker,
            watchers: KEYS.map(|_| server.client()),
            _server: server,
        }
    }

    fn run(&mut self, line: &str) -> Noticed {
        let (before, line) = line.split_once(" & ").unwrap_or(("PING", line));
        let preparations: Vec<_> = lines(DATASET).chain([before]).map(split_line).collect();
        self.writer.send_all(&preparations);
        preparations.iter().for_each(|argv| assert!(!self.writer.receive().is_error(), "{argv:?}"));
        let dumped = self.writer.call_line("DUMP s");
        let dumped = dumped.bytes().expect("a payload");
        let words = split_line(line).into_iter();
        let argv: Vec<_> =
            words.map(|word| if word == "DUMPED" { dumped } else { word.as_bytes() }).collect();

        self.invalidations();
        self.tracker.call(&[&["EXISTS"], &KEYS[..]].concat());
        self.watchers.iter_mut().zip(KEYS).for_each(|(watcher, key)| watcher.ok(&["WATCH", key]));
        let has_failed = self.writer.call(&argv).is_error();
        let aborted = self.watchers.iter_mut().zip(KEYS).filter_map(|(watcher, key)| {
            watcher.send_all(&[["MULTI"], ["PING"], ["EXEC"]]);
            let [_, _, replies] = [(); 3].map(|()| watcher.receive());
            replies.items().is_empty().then_some(key)
        });
        Noticed { has_failed, aborted: aborted.collect(), invalidations: self.invalidations() }
    }

    /// Returns the invalidation messages that have arrived.
    fn invalidations(&mut self) -> Vec<Value> {
        self.tracker.send(&["PING"]);
        std::iter::repeat_with(|| self.tracker.receive()).take_while(|reply| reply.kind() == '>').collect()
    }
}

fn assert_same(stock: Kind, identity: &str, table: &str) {
    let (mut stock, mut balas) = (Observed::start(stock, &[]), Observed::start(Kind::Balas, &[identity]));
    let differences = lines(table).filter_map(|line| {
        let stock_line = match lines(HIDDEN_BY_REDIS).any(|hidden| hidden == line) {
            true if line.starts_with("PF") => "DEL p",
            true => "DEL x",
            false => line,
        };
        let (expected, found) = (stock.run(stock_line), balas.run(line));
        (expected != found).then(|| format!("{line}\n  stock: {expected:?}\n  balas: {found:?}\n"))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn clients_notice_the_same_changes_as_in_redis_7() {
    if stock_is_7_0() {
        return balas_tests::missing::leave_out("Redis 7.2");
    }
    assert_same(Kind::Stock, "server-identity redis", OF_REDIS_7);
}

#[test]
fn clients_notice_the_same_changes_as_in_newer_servers() {
    if Kind::Redis8.is_installed() && Kind::Valkey9.is_installed() {
        assert_same(Kind::Redis8, "server-identity redis", OF_REDIS_8);
        assert_same(Kind::Valkey9, "server-identity valkey", OF_VALKEY_9);
    }
}

#[test]
fn clients_notice_the_same_changes_of_the_newest_commands_as_of_older_ones() {
    let mut balas = Observed::start(Kind::Balas, &["appendonly yes"]);
    for line in lines(OF_NEWEST) {
        let (new, old) = line.split_once(" = ").expect("two commands");
        assert_eq!(balas.run(new), balas.run(old), "{line}");
    }
}

#[test]
fn the_tables_have_every_command_that_writes_keys() {
    let server = Server::start(Kind::Balas, &[]);
    let tried: Vec<_> =
        [OF_REDIS_7, OF_REDIS_8, OF_VALKEY_9, OF_NEWEST].into_iter().flat_map(lines).collect();
    let mut untried = server.client().call_line("COMMAND LIST FILTERBY ACLCAT write").texts();
    assert!(untried.len() > 100, "{untried:?}");
    untried.retain(|name| {
        let words = format!("{} ", name.to_uppercase().replace('|', " "));
        // The stock servers of the tests have no modules.
        !name.contains('.')
            && !words.starts_with("FUNCTION")
            && !words.starts_with("RESTORE-STATE")
            && !tried
                .iter()
                .any(|line| format!("{} ", line.rsplit(" & ").next().unwrap()).starts_with(&words))
    });
    untried.sort();
    assert_eq!(untried, ["cluster|flushslot", "trimslots"], "only commands that need a cluster are left out");
}

/// The transaction still holds the slot of the cached key when the database is emptied.
#[test]
fn a_transaction_can_empty_a_database_after_a_cached_read() {
    let Observed { _server, mut tracker, .. } = Observed::start(Kind::Balas, &[]);
    for line in ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"] {
        tracker.send_all(&["MULTI", "GET s", line, "EXEC"].map(split_line));
        let [_, _, _, replies, push] = [(); 5].map(|()| format!("{:?}", tracker.receive()));
        assert_eq!([replies, push], ["*[_, +OK]", ">[$\"invalidate\", _]"], "{line}");
    }
}
