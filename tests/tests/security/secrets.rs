//! Passwords must not appear in logs, in the lists that other clients can read, in errors of the configuration, or in the
//! list of processes.

use balas_tests::dir::TempDir;
use balas_tests::process::Process;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server, both, free_port};
use balas_tests::wait::{SOON, wait_until};
use protocol::quoting::split_quoted;
use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

/// Part of every password in these tests.
const SECRET: &str = "Zq7";

/// Commands with a password. Many of them fail, but a failed command can be seen, too.
const COMMANDS: &[&str] = &[
    "AUTH Zq7a",
    "AUTH default Zq7b",
    "HELLO 3 AUTH default Zq7c",
    "HELLO 2 AUTH default Zq7d SETNAME me",
    "HELLO AUTH default Zq7e",
    "ACL SETUSER alice on >Zq7f ~* +@all",
    "ACL SETUSER alice <Zq7f",
    "ACL SETUSER alice <Zq7g",
    "ACL SETUSER alice Zq7h",
    "ACL DRYRUN default AUTH Zq7i",
    "ACL DRYRUN default ACL SETUSER bob >Zq7j",
    "CONFIG SET masterauth Zq7k",
    "CONFIG SET timeout 0 masterauth Zq7l",
    "CONFIG SET masterauth Zq7m port nonsense",
    "CONFIG SET tls-key-file-pass Zq7n",
    "CONFIG SET tls-client-key-file-pass Zq7o",
    "CONFIG SET 'masterauth Zq7p' Zq7p",
    "MIGRATE 127.0.0.1 1 key 0 100 AUTH Zq7q",
    "MIGRATE 127.0.0.1 1 '' 0 100 REPLACE AUTH2 me Zq7r KEYS key",
    "EVAL \"return redis.pcall('MIGRATE', '127.0.0.1', 1, 'key', 0, 9, 'AUTH', 'Zq7s')\" 1 key",
    "EVAL \"return redis.pcall('MIGRATE', '127.0.0.1', 1, KEYS[1], 0, 9, 'auth2', 'me', ARGV[1])\" 1 key Zq7t",
    "EVAL \"return redis.pcall('ACL', 'SETUSER', 'bob', '>Zq7u')\" 0",
    "EVAL \"return redis.pcall('CONFIG', 'SET', 'primaryauth', ARGV[1], 'x')\" 0 Zq7A",
    "CONFIG SET hash-seed Zq7B",
    "EVAL \"return redis.pcall('CONFIG', 'SET', 'requirepass', ARGV[1])\" 0 Zq7v",
    "SCRIPT LOAD \"return redis.call('AUTH', 'Zq7w')\"",
    "COMMAND GETKEYS AUTH Zq7x",
    "COMMAND GETKEYSANDFLAGS MIGRATE 127.0.0.1 1 key 0 100 AUTH Zq7y",
    "AUTHENTICATE Zq7z",
];

/// Runs a command with arguments in quotes.
fn call(client: &mut Client, line: &str) {
    let words = split_quoted(line.as_bytes()).expect("balanced quotes");
    client.call(&words.as_argv().iter().collect::<Vec<_>>());
}

#[test]
fn passwords_in_commands_are_shown_nowhere() {
    let directives = ["slowlog-log-slower-than 0", "slowlog-max-len 10000", "loglevel debug"];
    let server = Server::start(Kind::Balas, &directives);
    let mut monitor = server.client();
    monitor.ok(&["MONITOR"]);
    let mut client = server.client();
    client.ok(&["SET", "key", "value"]);
    for command in COMMANDS {
        call(&mut client, command);
    }
    client.ok(&["MULTI"]);
    for command in COMMANDS {
        call(&mut client, command);
    }
    // While the passwords are queued, another client looks at this one.
    let clients = server.ask(&["CLIENT", "LIST"]);
    client.call(&["EXEC"]);
    // This user may use none of the commands.
    client.ok(&["ACL", "SETUSER", "nobody", "on", "nopass", "+auth"]);
    client.ok(&["AUTH", "nobody", "Zq7"]);
    let changes_user = |command: &&&str| command.starts_with("AUTH ") || command.starts_with("HELLO");
    for command in COMMANDS.iter().filter(|command| !changes_user(command)) {
        call(&mut client, command);
    }

    let mut client = server.client();
    client.call(&["ECHO", "the end"]);
    let mut monitored = String::new();
    while !monitored.contains("the end") {
        monitored += &format!("{}\n", monitor.receive());
    }
    let slow = client.ask(&["SLOWLOG", "GET", "-1"]);
    // Both have recorded these commands.
    assert!(monitored.contains("\"HELLO\" \"3\" \"AUTH\" \"(redacted)\""), "{monitored}");
    assert!(slow.contains("MIGRATE") && slow.contains("(redacted)"), "{slow}");
    let denials = client.ask(&["ACL", "LOG", "1000"]);
    assert!(denials.contains("migrate") && denials.contains("config|set"), "{denials}");
    for (place, text) in [
        ("MONITOR", monitored),
        ("SLOWLOG", slow),
        ("CLIENT LIST", clients),
        ("ACL LOG", denials),
        ("INFO", client.ask(&["INFO", "everything"])),
        ("LATENCY", client.ask(&["LATENCY", "DOCTOR"]) + &client.ask(&["LATENCY", "HISTOGRAM"])),
        ("the log", server.log()),
    ] {
        let shown: Vec<&str> = text.lines().filter(|line| line.contains(SECRET)).collect();
        assert!(shown.is_empty(), "{place} shows a password: {shown:#?}");
    }
}

/// The output of a server that is started with this configuration on standard input, and refuses it.
fn refusal(configuration: &str, args: &[&str]) -> String {
    let dir = TempDir::new();
    let mut server = Command::new(Kind::Balas.program());
    server.args(["-", "--port", &free_port().to_string()]).args(args).current_dir(&dir);
    let output = Process::run(&mut server, configuration);
    assert_eq!(output.status.code(), Some(1), "{configuration}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn errors_of_the_configuration_do_not_contain_passwords() {
    for line in [
        "requirepass Zq7 Zq7",
        "requirepass \"Zq7",
        "requirepas Zq7",
        "requirepass=Zq7",
        "masterauth Zq7 Zq7",
        "masteruser Zq7 Zq7",
        "tls-key-file-pass Zq7 Zq7",
        "user alice on Zq7",
        "user alice on >Zq7 +nonsense",
        "user alice on <Zq7",
        "user alice on #Zq7",
        "user alice on (>Zq7)",
        "user alice on (>Zq7",
        "user alice on >Zq7 ~a ~* ~b",
        "user alice on >Zq7 \"",
    ] {
        let output = refusal(line, &[]);
        assert!(!output.contains(SECRET), "{line}: {output}");
        let name = line.split([' ', '=']).next().expect("a name");
        // ACL rules that name unknown commands are only logged.
        assert!(output.contains(name), "{line}: {output}");
        if line.contains('"') {
            // On the command line, a quote is part of the word.
            continue;
        }
        let args: Vec<&str> = line.split(' ').collect();
        let output = refusal("", &[&[&*format!("--{}", args[0])], &args[1..]].concat());
        assert!(!output.contains(SECRET), "on the command line, {line}: {output}");
    }
    // Other lines are shown completely.
    let output = refusal("timeout 1 2", &[]);
    assert!(output.contains(">>> 'timeout 1 2'"), "{output}");
}

#[test]
fn passwords_on_the_command_line_cannot_be_seen() {
    balas_tests::missing::needs_linux_build("process titles");
    let command_line = |server: &Server| {
        let bytes = fs::read(format!("/proc/{}/cmdline", server.pid())).expect("the command line");
        String::from_utf8_lossy(&bytes).replace('\0', " ")
    };
    for title in ["set-proc-title yes", "set-proc-title no"] {
        let mut server = Server::new(Kind::Balas, &[title]);
        server.launch_with(&["masterauth Zq7a", "user alice on >Zq7b", "requirepass Zq7c"]);
        server.wait_until_ready();
        let shown = command_line(&server);
        assert!(!shown.contains(SECRET), "{title}: {shown}");
        assert_eq!(shown.contains("--masterauth ***"), title.ends_with("no"), "{title}: {shown}");
        // The server itself still knows them.
        let mut client = server.client();
        client.ok(&["AUTH", "Zq7c"]);
        assert_eq!(client.config("masterauth"), "Zq7a");
        assert!(!server.log().contains(SECRET), "{}", server.log());
    }
}

#[test]
fn the_password_for_a_cluster_command_cannot_be_seen() {
    balas_tests::missing::needs_linux_build("process titles");
    // It accepts the connection but never replies, so the command waits.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    for password in [&["-a", "Zq7"][..], &["-aZq7"], &["--pass", "Zq7"], &["--pass=Zq7"]] {
        let mut command = Command::new(Kind::Balas.program())
            .args(["cluster", "check", &address])
            .args(password)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the command starts");
        let (connection, _) = listener.accept().expect("the command connects");
        let shown = fs::read_to_string(format!("/proc/{}/cmdline", command.id())).expect("a command line");
        // It sends the real password.
        let mut request = BufReader::new(&connection).lines().map_while(Result::ok);
        let sent = request.any(|line| line == "Zq7");
        let _ = command.kill();
        let _ = command.wait();
        assert!(sent, "{password:?}");
        assert!(shown.contains("check") && !shown.contains(SECRET), "{password:?}: {shown:?}");
    }
}

#[test]
fn files_with_passwords_keep_the_permissions_of_owner_and_group() {
    let mode = |path: &str| fs::metadata(path).expect("the file").permissions().mode() & 0o777;
    let mut server = Server::new(Kind::Balas, &["requirepass Zq7"]);
    let conf = server.dir.file("redis.conf");
    server.restart();
    let mut client = server.client();
    client.ok(&["AUTH", "Zq7"]);
    for permissions in [0o600, 0o640, 0o644] {
        fs::set_permissions(&conf, Permissions::from_mode(permissions)).expect("our file");
        client.ok(&["CONFIG", "REWRITE"]);
        assert_eq!(mode(&conf), permissions & 0o770);
    }
    // A new file is private.
    fs::remove_file(&conf).expect("our file");
    client.ok(&["CONFIG", "REWRITE"]);
    assert_eq!(mode(&conf), 0o600);
}

#[test]
fn the_log_does_not_contain_the_password_that_a_master_refuses() {
    // A master that has no AUTH, because `rename-command` has removed it. Its error contains the arguments.
    let master = Server::start(Kind::Balas, &["rename-command AUTH \"\""]);
    let replicaof = format!("replicaof 127.0.0.1 {}", master.port);
    let users = ["", "masteruser Zq7user"];
    for user in users {
        let replica = Server::start(Kind::Balas, &[&replicaof, "masterauth Zq7", user]);
        let refused = || replica.log().contains("Unable to AUTH to MASTER: -ERR unknown command");
        wait_until("the master refuses AUTH", SOON, refused);
        assert!(!replica.log().contains(SECRET), "{}", replica.log());
    }
}

/// What stock Redis does, for those who compare.
#[test]
fn stock_redis_hides_the_same_passwords_of_common_commands() {
    for kind in both() {
        let server = Server::start(kind, &["slowlog-log-slower-than 0"]);
        let mut client: Client = server.client();
        client.call(&["AUTH", "default", "Zq7"]);
        client.call(&["CONFIG", "SET", "masterauth", "Zq7"]);
        client.call(&["ACL", "SETUSER", "alice", ">Zq7"]);
        let slow = client.ask(&["SLOWLOG", "GET", "-1"]);
        assert!(slow.contains("(redacted)") && !slow.contains(SECRET), "{kind:?}: {slow}");
    }
}
