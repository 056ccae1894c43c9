//! Definitions that only make sense with the commands there are: users' rules, secrets, the table, queued transactions and
//! scripts. As unit tests, they would compile all commands a second time.

fn register() {
    balas_commands::register();
}

mod users {
    use acl::DenialReason;
    use acl::{AclRules, RuleError, merge_selectors};
    use command_table::table;
    use protocol::ArgVec;

    fn rules(text: &str) -> AclRules {
        let words: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
        let mut rules = AclRules::new(false);
        for rule in merge_selectors(&words).unwrap() {
            rules.apply(&rule, false).unwrap_or_else(|error| panic!("{text}: {error}"));
        }
        rules
    }

    fn check(rules: &AclRules, line: &str) -> Result<(), DenialReason> {
        let argv: ArgVec = line.split(' ').map(str::as_bytes).collect();
        let argv = argv.as_argv();
        let command = table().find(argv.name()).unwrap();
        let command =
            if command.subcommands.is_empty() { command } else { command.subcommand(argv.get(1)).unwrap() };
        rules.check(command, argv, acl::DatabaseContext::FIRST)
    }

    #[test]
    fn commands_keys_and_channels_must_be_allowed_by_one_selector() {
        super::register();
        let rules = rules("on nopass +get +publish ~a* &c (+set ~b* %R~r*) (+copy %R~x %W~y)");
        let denied = [
            ("get b", DenialReason::Key(1)),
            ("set a 1", DenialReason::Key(1)),
            ("set r 1", DenialReason::Key(1)),
            ("del a", DenialReason::Command),
            ("publish d m", DenialReason::Channel(1)),
            ("copy y x", DenialReason::Key(1)),
            ("copy x x", DenialReason::Key(2)),
        ];
        for (line, why) in denied {
            assert_eq!(check(&rules, line), Err(why), "{line}");
        }
        for line in ["get abc", "set b 1", "publish c m", "copy x y"] {
            assert_eq!(check(&rules, line), Ok(()), "{line}");
        }
    }

    #[test]
    fn described_rules_can_be_parsed() {
        super::register();
        for text in [
            "on nopass sanitize-payload ~* &* +@all",
            "off sanitize-payload %R~a ~b resetchannels &c &d -@all +@set -sadd +client|id +select|0",
            "on skip-sanitize-payload resetchannels +@all -@dangerous (~k resetchannels -@all +get)",
        ] {
            let rules = rules(text);
            assert_eq!(String::from_utf8(rules.describe()).unwrap(), text);
        }
    }

    #[test]
    fn rules_for_a_command_replace_those_for_its_subcommands() {
        super::register();
        let commands = |text| rules(text).root.describe_commands();
        assert_eq!(
            commands("+client|list +config|get +config +acl|list -acl"),
            "-@all +client|list +config -acl"
        );
        assert_eq!(commands("+@all -@hash -@slow +hget -@hash"), "+@all -@slow +hget -@hash");
        assert_eq!(commands("+select|0 +select|0 +debug|segfault +debug"), "-@all +select|0 +debug");
        assert_eq!(check(&rules("+select|0"), "select 1"), Err(DenialReason::Command));
        assert_eq!(check(&rules("+select|0"), "select 0"), Ok(()));
    }

    #[test]
    fn invalid_rules_are_refused() {
        super::register();
        let error = |text: &str| {
            let mut rules = AclRules::new(false);
            let words: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            words.iter().find_map(|rule| rules.apply(rule, false).err())
        };
        for (text, why) in [
            ("nonsense", RuleError::Syntax),
            ("%X~a", RuleError::Syntax),
            ("+nonsense", RuleError::UnknownCommand),
            ("+@nonsense", RuleError::UnknownCommand),
            ("+config|nonsense", RuleError::UnknownCommand),
            ("+config|get|port", RuleError::FirstArgOfSubcommand),
            ("~* ~a", RuleError::AllKeysAlready),
            ("&* &a", RuleError::AllChannelsAlready),
            ("#12", RuleError::BadHash),
            ("<secret", RuleError::NoSuchPassword),
        ] {
            assert_eq!(error(text), Some(why), "{text}");
        }
        assert_eq!(merge_selectors(&[b"(+get", b"~a"]), Err(b"(+get".as_slice()));
    }
}

mod secrets {
    use command_table::secrets::of;
    use command_table::table;

    use protocol::ArgVec;

    #[test]
    fn passwords_are_secrets_and_the_rest_is_not() {
        super::register();
        let secrets = |name: &str, line: &str| {
            let argv: ArgVec = line.split(' ').map(str::as_bytes).collect();
            of(table().find_full(name.as_bytes()).unwrap(), argv.as_argv())
        };
        assert_eq!(secrets("auth", "auth user pass"), [1, 2]);
        assert_eq!(secrets("config|set", "config set maxmemory 1 masterauth x REQUIREPASS y"), [5, 7]);
        assert_eq!(secrets("hello", "hello 3 auth user pass setname n"), [3, 4]);
        assert_eq!(secrets("hello", "hello auth user pass"), [2, 3]);
        assert_eq!(secrets("acl|dryrun", "acl dryrun user auth pass"), [4]);
        assert_eq!(secrets("eval", "eval call('auth',ARGV[1]) 0 pass"), [1, 2, 3]);
        assert_eq!(secrets("eval", "eval author 0 value"), Vec::<usize>::new());
        assert_eq!(secrets("get", "get auth"), Vec::<usize>::new());
    }
}

/// Which commands the audit log records.
#[test]
fn administrative_commands_are_those_that_change_the_server() {
    register();
    let is_recorded = |name: &str| {
        let command = command_table::table().find_full(name.as_bytes());
        command.unwrap_or_else(|| panic!("no command {name}")).spec.is_administrative()
    };
    for name in [
        "acl|deluser acl|load acl|log acl|save acl|setuser bgrewriteaof bgsave client|kill client|pause cluster|addslots",
        "cluster|failover cluster|forget cluster|meet cluster|replicate cluster|reset cluster|setslot config|resetstat",
        "config|rewrite config|set debug failover flushall flushdb function|delete function|flush function|kill",
        "function|load function|restore latency|reset monitor psync replicaof save script|kill shutdown slaveof",
        "slowlog|reset swapdb sync",
    ]
    .iter()
    .flat_map(|line| line.split(' '))
    {
        assert!(is_recorded(name), "{name}");
    }
    for name in [
        "acl|getuser acl|list acl|whoami auth client|list client|setname cluster|info cluster|nodes cluster|slots command",
        "config|get dbsize eval exec function|list function|stats get hello info keys lastsave latency|latest migrate ping",
        "publish replconf restore role scan script|exists set slowlog|get sort subscribe",
    ]
    .iter()
    .flat_map(|line| line.split(' '))
    {
        assert!(!is_recorded(name), "{name}");
    }
}

mod rows {
    use command_table::{BeginSearch, FindKeys, Flags, KeyFlags};
    use command_table::{CommandTable, ProcessMode, SHORT_NAME_MAX, table};

    #[test]
    fn names_are_unique_and_short() {
        super::register();
        let mut names: Vec<&str> = table().each().map(|c| c.full_name.as_str()).collect();
        assert!(names.len() <= table().id_count());
        assert!(
            table()
                .iter()
                .all(|c| c.spec.name.len() <= SHORT_NAME_MAX && c.spec.name == c.spec.name.to_lowercase())
        );
        names.sort_unstable();
        names.windows(2).for_each(|pair| assert_ne!(pair[0], pair[1]));
    }

    #[test]
    fn a_renamed_command_has_only_its_new_name() {
        super::register();
        let long = "x".repeat(SHORT_NAME_MAX + 8);
        let table = CommandTable::new(
            ProcessMode::Server,
            &[("get".into(), long.clone()), ("set".into(), String::new())],
        );
        assert!(table.find(b"GET").is_none() && table.find(b"set").is_none());
        let get = table.find(long.to_uppercase().as_bytes()).unwrap();
        assert_eq!((get.full_name.as_str(), get.spec.name), ("get", "get"));
        assert!(table.iter().all(|command| command.spec.name != "set"));
    }

    #[test]
    fn a_command_writes_or_reads_but_not_both() {
        super::register();
        for command in table().each() {
            assert!(!command.has(Flags::WRITE | Flags::READONLY), "{}", command.full_name);
        }
    }

    #[test]
    fn variable_key_flags_have_their_function() {
        super::register();
        for command in table().each() {
            let vary = command.spec.keys.iter().any(|key| key.flags.contains(KeyFlags::VARIABLE_FLAGS));
            assert_eq!(command.spec.variable_flags.is_some(), vary, "{}", command.full_name);
        }
    }

    #[test]
    fn key_specs_fit_the_arity() {
        super::register();
        for command in table().each() {
            let least = command.spec.arity.unsigned_abs() as usize;
            for key in command.spec.keys {
                if let (BeginSearch::Index(pos), FindKeys::Range { last, .. }) = (key.begin, key.find) {
                    // All arguments from the first on: there may be none.
                    let all = pos <= least && last == -1;
                    let fits = pos < least && last.unsigned_abs() as usize <= least;
                    assert!(fits || all, "{}", command.full_name);
                }
            }
        }
    }
}

mod syntax {
    use balas_commands::{ArgumentDoc, ArgumentKind, arguments_of};
    use command_table::{Command, CommandTable, ProcessMode};

    fn check(arguments: &[ArgumentDoc], command: &Command) {
        let (name, key_specs) = (&command.full_name, 0..command.spec.keys.len() as i64);
        for argument in arguments {
            assert!(!argument.name.is_empty(), "{name}");
            assert!(argument.key_spec.is_none_or(|at| key_specs.contains(&at)), "{name}");
            if let ArgumentKind::OneOf(inner) | ArgumentKind::Block(inner) = &argument.kind {
                assert!(argument.display.is_none(), "{name}");
                check(inner, command);
            }
        }
    }

    #[test]
    fn every_syntax_parses_completely_and_names_existing_key_specs() {
        super::register();
        let tables = [ProcessMode::Server, ProcessMode::Sentinel].map(|mode| CommandTable::new(mode, &[]));
        for command in tables.iter().flat_map(CommandTable::each) {
            check(&arguments_of(command.docs.syntax), command);
        }
    }
}

mod queues {
    use command_table::CommandSlots;
    use command_table::table;
    use protocol::Argv;
    use session::CommandQueue;

    use protocol::{ArgVec, Slot};

    fn push(queue: &mut CommandQueue, args: &[&[u8]]) {
        let command = table().find(args[0]).unwrap();
        let args: ArgVec = args.iter().copied().collect();
        let target = if command.one_key_first {
            CommandSlots::One(Slot::of(args.as_argv().get(1)))
        } else {
            CommandSlots::Keys
        };
        queue.push(command, args.as_argv(), target, None);
    }

    fn commands(queue: &CommandQueue) -> Vec<Vec<Vec<u8>>> {
        queue.iter().map(|queued| queued.argv.iter().map(<[u8]>::to_vec).collect()).collect()
    }

    #[test]
    fn what_went_in_comes_out_in_its_order() {
        super::register();
        let mut queue = CommandQueue::default();
        let long = vec![b'x'; 100_000];
        let all: [&[&[u8]]; 4] =
            [&[b"set", b"k", b""], &[b"ping"], &[b"mset", b"a", &long, b"b", b"2"], &[b"get", b""]];
        for args in all {
            push(&mut queue, args);
        }
        let expected: Vec<Vec<Vec<u8>>> =
            all.iter().map(|args| args.iter().map(|arg| arg.to_vec()).collect()).collect();
        assert_eq!((commands(&queue), queue.len()), (expected, 4));
        let names: Vec<&str> = queue.iter().map(|queued| queued.command.spec.name).collect();
        assert_eq!(names, ["set", "ping", "mset", "get"]);
        assert!(queue.memory_bytes() >= long.len());
    }

    #[test]
    fn arguments_keep_their_places_in_a_buffer_that_holds_more() {
        super::register();
        let buf = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*2\r\n$3\r\nGET\r\n$2\r\nbc\r\n";
        let get = table().find(b"get").unwrap();
        let mut queue = CommandQueue::default();
        for ranges in [[(8, 11), (17, 18)], [(28, 31), (37, 39)]] {
            let argv = Argv::new(buf, &ranges);
            queue.push(get, argv, CommandSlots::One(Slot::of(argv.get(1))), None);
        }
        let words = |args: [&str; 2]| args.map(|arg| arg.as_bytes().to_vec()).to_vec();
        assert_eq!(commands(&queue), [words(["GET", "a"]), words(["GET", "bc"])]);
    }

    #[test]
    fn one_that_was_cleared_begins_anew() {
        super::register();
        let mut queue = CommandQueue::default();
        push(&mut queue, &[b"set", b"k", b"v"]);
        queue.clear();
        assert!(queue.is_empty() && queue.memory_bytes() == 0);
        push(&mut queue, &[b"get", b"other"]);
        assert_eq!(commands(&queue), [[b"get".to_vec(), b"other".to_vec()]]);
    }
}

mod scripts {
    use command_table::{Flags, table};
    use scripting::KeyAccessScope::{self, DeclaredKeys, Everything, NamedKeys};
    use scripting::{LibrarySet, ScriptRetention, ScriptingState, UNBOUNDED};

    fn reach(code: &str) -> KeyAccessScope {
        super::register();
        let script = ScriptingState::default().load(code.as_bytes(), ScriptRetention::Pinned);
        script.unwrap_or_else(|error| panic!("{code}: {}", error.escape_ascii())).reach()
    }

    /// Each line is a script.
    fn assert_reach(expected: KeyAccessScope, scripts: &str) {
        let wrong = Vec::from_iter(scripts.lines().map(str::trim).filter(|code| reach(code) != expected));
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn declared_keys_are_followed_through_variables_tables_and_functions() {
        assert_reach(
            DeclaredKeys,
            "return {KEYS, 'flushall'}
            if redis.call('GET', KEYS[1]) == ARGV[1] then return server.pcall('del', KEYS[1]) end
            local call, key = redis.call, KEYS[2] return call('HSET', key, unpack(ARGV))
            return redis.call('MGET', unpack(KEYS))
            for i, key in ipairs(KEYS) do redis.call('SET', key, ARGV[i]) end
            for i = 1, table.getn(KEYS) do redis.call('MSET', KEYS[i], i, KEYS[i + 1], key_that_is_no_global) end
            local function push(how, key, ...) return redis.call(how, key, ...) end push(ARGV[1] and 'LPUSH' or 'RPUSH', KEYS[1], 1)
            local key = KEYS[1] local n = redis.call('GET', key) local function f() redis.call('SET', key, n + 1) end f()
            local old = {} table.insert(old, table.remove(KEYS)) redis.call('DEL', unpack(old))
            local queue = {key = KEYS[1], size = 5} function queue:trim() redis.call('LTRIM', self.key, 0, self.size) end queue:trim()
            pcall(redis.call, 'INCR', assert(KEYS[1])) redis.call('PUBLISH', KEYS[1] .. ':news', cjson.encode(KEYS))
            redis.call('ZUNIONSTORE', KEYS[1], 2, KEYS[2], KEYS[3], 'WEIGHTS', ARGV[1], 2) redis.call('TIME')
            redis.call('XGROUP', 'CREATE', KEYS[1], ARGV[1], '$') redis.call('BLPOP', KEYS[1], KEYS[2], 0)
            redis.call('XREAD', 'COUNT', 1, 'STREAMS', KEYS[1], ARGV[1])",
        );
    }

    #[test]
    fn any_way_to_another_key_is_found() {
        assert_reach(
            NamedKeys,
            "redis.call('GET', KEYS[1] .. ':job')
            redis.call('GET', KEYS[1] or 'default')
            redis.call('GET', tostring(KEYS[9]))
            redis.call('RENAME', KEYS[1], ARGV[1])
            redis.call('MSET', KEYS[1], unpack(ARGV))
            redis.call('ZUNIONSTORE', KEYS[1], ARGV[1], KEYS[2], 'other')
            redis.call('OBJECT', ARGV[1], 'other')
            redis.call('XREAD', 'STREAMS', KEYS[1], 'other', 0, 0)
            redis.call('GEORADIUS', KEYS[1], 0, 0, 1, 'm', unpack(ARGV))
            for i = 1, 2 do redis.call('GET', KEYS[1]) KEYS[1] = 'other' end
            for position in pairs(KEYS) do redis.call('GET', position) end
            local a, b, c = KEYS[1], KEYS[1], 'other' while true do redis.call('GET', a) a = b b = c end
            local key = KEYS[1] local function f() key = 'other' end key = KEYS[2] f() redis.call('GET', key)
            local key = KEYS[1] local function f() redis.call('GET', key) end key = 'other' f()
            local key = KEYS[1] string.gsub('a', '.', function(a) key = a end) redis.call('GET', key)
            local t = {KEYS} table.insert(t[1], 1, 'other') redis.call('GET', KEYS[1])
            local t = {key = KEYS[1]} t[ARGV[1]] = 'other' redis.call('GET', t.key)
            local t = {[KEYS] = 1} next(t)[1] = 'other' redis.call('GET', KEYS[1])
            ARGV.x = {KEYS} ARGV.x[1][1] = 'other' redis.call('GET', KEYS[1])
            rawset(KEYS, 1, 'other') redis.call('GET', KEYS[1])
            setmetatable(KEYS, {__index = ARGV}) redis.call('GET', KEYS[9])
            local _ = setmetatable({}, {__add = function(_, t) t[1] = 'other' end}) + KEYS redis.call('GET', KEYS[1])
            local _, key = pcall(function() error('other') return KEYS[1] end) redis.call('GET', key)
            local function f(...) arg[1][1] = 'other' end f(KEYS) redis.call('GET', KEYS[1])
            coroutine.wrap(function() return KEYS end)()[1] = 'other' redis.call('GET', KEYS[1])
            redis[ARGV[1]]('GET', 'other')",
        );
    }

    #[test]
    fn any_way_to_another_command_is_found() {
        assert_reach(
            Everything,
            "redis.call(ARGV[1], KEYS[1])
            redis.call(KEYS[1])
            redis.call('FLUSH' .. 'ALL')
            local t = {} t[#ARGV > 9 and 'a'] = 'flushall' redis.call(t[#ARGV > 9 and 'b'])
            redis.call(unpack(cjson.decode(ARGV[1])))
            redis.call('CLUSTER', ARGV[1])
            _G.redis.call('KEYS', '*')
            getfenv().redis.call('KEYS', '*')
            loadstring(ARGV[1])()
            setfenv(1, {KEYS = ARGV})
            rawget(redis, 'call')('KEYS', '*')
            for _, f in pairs(redis) do pcall(f, 'KEYS', '*') end
            pcall(pcall, redis.call, 'KEYS', '*')
            string.gsub('FLUSHALL', '.+', redis.call)
            table.sort({'KEYS', '*'}, redis.call)
            for _ in redis.call, 'KEYS', '*' do end
            setmetatable({}, {__index = redis}).call('KEYS', '*')
            local function grow(...) return grow(1, ...) end grow()",
        );
    }

    #[test]
    fn each_command_has_the_reach_of_its_flags_and_keys() {
        super::register();
        for command in table().each().filter(|command| command.subcommands.is_empty()) {
            let found =
                reach(&format!("redis.call('{}', unpack(ARGV))", command.full_name.replace('|', "', '")));
            let least = if command.spec.flags.intersects(UNBOUNDED) {
                Everything
            } else if command.spec.keys.is_empty() || command.has(Flags::PUBSUB) {
                DeclaredKeys
            } else {
                NamedKeys
            };
            let is_callable = table().find_full(command.full_name.as_bytes()).is_some();
            assert!(found >= least || !is_callable, "{}", command.full_name);
        }
    }

    #[test]
    fn each_function_has_its_own_reach() {
        super::register();
        let reaches = |code: &str| {
            let (mut set, body) = (LibrarySet::default(), format!("#!lua name=l\n{code}"));
            ScriptingState::default().load_library(&mut set, body.as_bytes(), false, None).unwrap();
            Vec::from_iter(set.iter().flat_map(|library| &library.functions).map(|function| function.reach))
        };
        let plain = "local function flush() redis.call('FLUSHALL') end
            redis.register_function{function_name = 'a', callback = function(keys) redis.call('GET', keys[1]) end}
            redis.register_function('b', function(keys, args) redis.call('GET', args[1]) end)
            redis.register_function('c', function() flush() end)";
        assert_eq!(reaches(plain), [DeclaredKeys, NamedKeys, Everything]);
        let remembers = "local key redis.register_function('a', function(keys) key = key or keys[1] redis.call('GET', key) end)";
        assert_eq!(reaches(remembers), [NamedKeys]);
    }
}

mod log_entries {
    use protocol::Slot;
    use protocol::reply::write_command;
    use replication::{LogEntryScope, all_entries};

    fn stream(lines: &[&str]) -> Vec<u8> {
        let mut stream = Vec::new();
        for line in lines {
            write_command(&mut stream, line.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter());
        }
        stream
    }

    #[test]
    fn an_entry_tells_its_kind_and_its_slot() {
        super::register();
        let slot = LogEntryScope::Slot(Slot::of(b"a"));
        let expected = [
            ("ping", LogEntryScope::WithoutData, false),
            ("MULTI", LogEntryScope::WithoutData, true),
            ("SET a 1", slot, true),
            ("EXEC", LogEntryScope::WithoutData, false),
            ("SPUBLISH a message", LogEntryScope::WithoutData, false),
            ("XGROUP CREATE a group 0", slot, false),
            ("EVAL script 1 a", slot, false),
            ("DEL a {a}b", slot, false),
            ("DEL a b a", LogEntryScope::Global, false),
            ("FLUSHALL", LogEntryScope::Global, false),
            ("SET", LogEntryScope::Global, false),
            ("UNKNOWN a", LogEntryScope::Global, false),
        ];
        let mut found = Vec::new();
        assert!(all_entries(&stream(&expected.map(|(line, ..)| line)), |entry| {
            found.push((entry.kind(), entry.in_transaction));
            true
        }));
        assert_eq!(found, expected.map(|(_, kind, in_transaction)| (kind, in_transaction)));
    }

    #[test]
    fn a_part_of_an_entry_does_not_pass() {
        super::register();
        let is_quiet =
            |stream: &[u8]| all_entries(stream, |entry| entry.kind() == LogEntryScope::WithoutData);
        let quiet = stream(&["PING", "PUBLISH channel message"]);
        assert!(is_quiet(&quiet) && !is_quiet(&quiet[1..]) && !is_quiet(&quiet[..quiet.len() - 1]));
    }
}
