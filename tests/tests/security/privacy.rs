//! No port, file or command gives data, key names or secrets to those who may not read them.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::http;
use balas_tests::output::{assert_output, text};
use balas_tests::process::Process;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const PASSWORD: &str = "hidden-password";
/// `default:hidden-password`.
const BASIC_LOGIN: &str = "Authorization: Basic ZGVmYXVsdDpoaWRkZW4tcGFzc3dvcmQ=";

fn admin(server: &Server) -> Client {
    let mut client = server.client();
    client.ok(&["AUTH", PASSWORD]);
    client
}

fn mode_of(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Runs a tool in `dir`, with the most permissive umask.
fn tool(dir: &Path, line: &str) -> (Option<i32>, String) {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("umask 0; exec \"$0\" {line}")]).arg(Kind::Balas.program());
    text(Process::run(command.current_dir(dir).env("REDISCLI_AUTH", PASSWORD), ""))
}

/// Returns the TCP ports on which a process listens.
#[cfg(target_os = "linux")]
fn listening_ports(pid: u32) -> Vec<u16> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let sockets: Vec<_> = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()).collect();
    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).unwrap();
    let port = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_listener = fields[3] == "0A" && sockets.contains(&format!("socket:[{}]", fields[9]).into());
        is_listener.then(|| u16::from_str_radix(fields[1].split_once(':').unwrap().1, 16).unwrap())
    };
    let mut ports: Vec<u16> = table.lines().filter_map(port).collect();
    // The kernel can list a socket twice if others open meanwhile.
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// Speaks RESP, HTTP and the bus protocol to a port without logging in, and returns all that it reveals.
#[cfg(target_os = "linux")]
fn ask_without_password(port: u16, stranger: &Server) -> String {
    let mut heard = String::new();
    for command in
        ["INFO everything", "KEYS *", "RANDOMKEY", "CLUSTER NODES", "HELLO 3", "SENTINEL MASTERS", "SYNC"]
    {
        let reply = Client::connect(port).unwrap().try_call(&command.split(' ').collect::<Vec<_>>());
        heard += &reply.map(|reply| reply.to_string()).unwrap_or_default();
    }
    for path in ["/", "/metrics", "/figures", "/healthz", "/readyz", "/primary", "/replica", "/api/overview"]
    {
        heard += &http::get(port, path).body;
    }
    stranger.ok(&["CLUSTER", "MEET", "127.0.0.1", &port.to_string(), &port.to_string()]);
    heard
}

#[cfg(target_os = "linux")]
#[test]
fn no_port_reveals_anything_without_the_password() {
    let password = [&format!("requirepass {PASSWORD}"), &format!("masterauth {PASSWORD}"), "bind 127.0.0.1"];
    let user = "user hidden-user on >hidden-too ~* +@all limit:ops=1000";
    let cluster = Cluster::start(&[Kind::Balas; 2], &[&password[..], &[user]].concat());
    let [master, replica] = &cluster.nodes[..] else { unreachable!() };
    let id = admin(master).ask(&["CLUSTER", "MYID"]);
    admin(master).ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    admin(replica).ok(&["CLUSTER", "MEET", "127.0.0.1", &master.port.to_string()]);
    wait_until("the replica follows", SOON, || {
        !admin(replica).call(&["CLUSTER", "REPLICATE", &id]).is_error()
    });
    wait_until("the master is up", SOON, || {
        !admin(master).call(&["SET", "hidden-key", "hidden-value"]).is_error()
    });
    wait_until("the replica has the key", SOON, || admin(replica).ask(&["DBSIZE"]) == "1");
    let mut connected = master.client();
    connected.ok(&["AUTH", "hidden-user", "hidden-too"]);
    let http_ports = [free_port(), free_port(), free_port()];
    let monitor = format!("sentinel monitor main 127.0.0.1 {} 2", master.port);
    let mut sentinel = Server::new(
        Kind::Balas,
        &[&password[..], &[&monitor, &format!("http-port {}", http_ports[2])]].concat(),
    );
    sentinel.restart_with(&["sentinel"]);
    for (node, port) in cluster.nodes.iter().zip(http_ports) {
        admin(node).ok(&["CONFIG", "SET", "http-port", &port.to_string()]);
    }

    let stranger = Cluster::start(&[Kind::Balas], &[]);
    let stranger = &stranger.nodes[0];
    for (server, other, listeners) in [(master, replica, 3), (replica, master, 3), (&sentinel, master, 2)] {
        wait_until("all listeners are known to this test", SOON, || {
            listening_ports(server.pid()).len() == listeners
        });
        for port in listening_ports(server.pid()) {
            let heard = ask_without_password(port, stranger);
            for secret in ["hidden-", &id, &format!("\"{}\"", other.port), &format!(":{}", other.port)] {
                assert!(!heard.contains(secret), "port {port} reveals {secret}:\n{heard}");
            }
        }
    }
    wait_until("the stranger has given up", SOON, || {
        stranger.view().iter().all(|line| !line.has("handshake"))
    });
    assert_eq!(stranger.view().len(), 1);

    // Alerts still work without a login, and a login shows the rest.
    assert!(http::get(http_ports[1], "/metrics").metrics().contains_key("redis_master_link_up"));
    let all = http::get_with(http::connect(http_ports[0]), "/metrics", &[BASIC_LOGIN]).body;
    assert!(all.contains("hidden-user") && all.contains(&format!("\"{}\"", replica.port)), "{all}");
}

#[test]
fn other_users_can_read_no_file_but_process_ids_and_certificates() {
    let dir = TempDir::new();
    let files = [
        "save 3600 1",
        "appendonly yes",
        "logfile server.log",
        "audit-log-file audit.log",
        "pidfile server.pid",
    ];
    let login = [&format!("requirepass {PASSWORD}"), "cluster-enabled yes", "bind 127.0.0.1"];
    let mut server = Server::start_after("umask 0", Kind::Balas, &[&files[..], &login].concat());
    fs::set_permissions(server.dir.join("redis.conf"), Permissions::from_mode(0o644)).unwrap();
    let mut client = admin(&server);
    client.ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    wait_until("the node is up", SOON, || !client.call(&["SET", "key", "value"]).is_error());
    client.ok(&["SAVE"]);
    client.ok(&["CONFIG", "REWRITE"]);
    client.call(&["BGREWRITEAOF"]);
    wait_until("the AOF is rewritten", SOON, || client.info_number("aof_rewrite_in_progress") == 0);
    let (port, address) = (server.port, server.address());
    for line in [
        format!("backup {address} streamed"),
        format!("backup {address} scanned --scan"),
        format!("cli -p {port} --rdb copy.rdb"),
        format!("cli -p {port} --functions-rdb functions.rdb"),
        format!("cli --cluster backup {address} ."),
        "sentinel up --detach --dir group --port 0 --sentinel-port 0 --tls".to_owned(),
        "sentinel down --dir group".to_owned(),
    ] {
        assert_output(tool(&dir, &line), 0, "");
    }
    server.terminate();

    let mut public = [files_below(&server.dir), files_below(&dir)].concat();
    assert!(public.len() > 20, "{public:?}");
    // The test itself has created the file `log`.
    public.retain(|path| mode_of(path) & 0o007 != 0 && *path != server.dir.join("log"));
    public.retain(|path| !path.extension().is_some_and(|extension| extension == "pid" || extension == "crt"));
    assert_eq!(public, Vec::<PathBuf>::new());
}

#[test]
fn the_group_can_read_the_whole_data_directory() {
    let directives =
        ["appendonly yes", "audit-log-file audit.log", "cluster-enabled yes", "cluster-secret s"];
    let nodes = [(); 2].map(|()| Server::start_after("umask 027", Kind::Balas, &directives));
    nodes[0].ok(&["CLUSTER", "MEET", "127.0.0.1", &nodes[1].port.to_string()]);
    wait_until("the keys are saved", SOON, || nodes[0].dir.join("nodes.conf.keys").exists());
    let [mut server, _] = nodes;
    server.ok(&["SAVE"]);
    server.terminate();
    let mut closed = files_below(&server.dir);
    closed.retain(|path| mode_of(path) & 0o040 == 0);
    assert_eq!(closed, Vec::<PathBuf>::new());
}

#[test]
fn a_replaced_file_keeps_only_a_suitable_mode() {
    let server = Server::start_after("umask 007", Kind::Balas, &[]);
    let (dump, conf) = (server.dir.join("dump.rdb"), server.dir.join("redis.conf"));
    server.ok(&["SAVE"]);
    for (mode, of_dump) in [(0o600, 0o660), (0o640, 0o640), (0o644, 0o660)] {
        for (path, command, expected) in
            [(&dump, &["SAVE"][..], of_dump), (&conf, &["CONFIG", "REWRITE"], mode)]
        {
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
            server.ok(command);
            assert_eq!(mode_of(path), expected);
        }
    }
    server.ok(&["ACL", "SETUSER", "app", "on", ">secret"]);
    server.ok(&["CONFIG", "REWRITE"]);
    assert_eq!(mode_of(&conf), 0o640);
}

#[test]
fn no_command_for_applications_lists_the_keys_of_others() {
    let cluster =
        Cluster::start(&[Kind::Balas], &["user shop on nopass ~{a}shop:* (%W~{a}outbox +set) +@all -@admin"]);
    cluster.form(1);
    let server = &cluster.nodes[0];
    let mut shop = server.client();
    shop.ok(&["AUTH", "shop", "any"]);
    let keys: Vec<_> =
        (0..2000).map(|n| ["SET".to_owned(), format!("{{a}}hidden:{n}"), "1".to_owned()]).collect();
    let mut owner = server.client();
    owner.send_all(&keys);
    keys.iter().for_each(|_| drop(owner.receive()));
    assert_eq!(shop.call(&["RANDOMKEY"]).bytes(), None);
    ["{a}shop:1", "{a}outbox"].iter().for_each(|key| server.ok(&["SET", key, "1"]));

    let slot = server.ask(&["CLUSTER", "KEYSLOT", "a"]);
    let cursor = shop.call(&["CLUSTERSCAN", "0", "SLOT", &slot]).items()[0].to_string();
    for line in ["KEYS *", "SCAN 0 COUNT 100000", &format!("CLUSTERSCAN {cursor} COUNT 100000")] {
        let reply = shop.call_line(line).to_string();
        assert!(
            reply.contains("shop:1") && reply.contains("outbox") && !reply.contains("hidden"),
            "{line}: {reply}"
        );
    }
    for _ in 0..20 {
        assert!(["{a}shop:1", "{a}outbox"].contains(&&*shop.ask(&["RANDOMKEY"])));
    }
    assert!(shop.ask(&["CLUSTER", "GETKEYSINSLOT", &slot, "10"]).starts_with("-NOPERM"));
    assert!(shop.call_line("SCAN 0 USAGE 1 1 MATCH {a}hidden:1* COUNT 100000").items()[1].items().is_empty());

    // Every other command without key arguments, called with the simplest arguments.
    let unsuitable = ["quit", "reset", "multi", "subscribe", "psubscribe", "ssubscribe", "wait", "waitaof"];
    for command in server.call(&["COMMAND", "LIST"]).texts() {
        if command.starts_with("flush") || command.ends_with("|reply") || unsuitable.contains(&&*command) {
            continue;
        }
        for arguments in [&[][..], &["0"], &["*"]] {
            let words: Vec<&str> = command.split('|').chain(arguments.iter().copied()).collect();
            assert!(!shop.ask(&words).contains("hidden:"), "{words:?}");
        }
    }
}

#[test]
fn a_backup_by_scan_fails_if_keys_are_hidden_from_its_user() {
    let server = Server::start(Kind::Balas, &[&format!("user shop on >{PASSWORD} ~shop:* +@all")]);
    let line = format!("backup {} copy --scan --user shop", server.address());
    server.ok(&["SET", "shop:1", "1"]);
    assert_output(tool(&TempDir::new(), &line), 0, "");
    server.ok(&["SET", "other", "1"]);
    assert_output(tool(&TempDir::new(), &line), 1, "%R~*");
}

#[test]
fn the_comparison_finds_leaks_in_redis_and_none_in_balas() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compare/exposure");
    let output =
        balas_tests::missing::tool(script).args([Kind::Balas, Kind::Redis8].map(Kind::program)).output();
    assert_output(text(output.unwrap()), 0, "a stranger joins");
}

#[test]
fn randomkey_does_not_search_a_large_database_for_the_keys_of_a_user() {
    let server =
        Server::start(Kind::Balas, &["enable-debug-command yes", "user shop on nopass ~shop:* +@read"]);
    server.ok(&["DEBUG", "POPULATE", "60000"]);
    let mut shop = server.client();
    shop.ok(&["AUTH", "shop", "any"]);
    assert!(shop.ask(&["RANDOMKEY"]).starts_with("-NOPERM"));
    server.ok(&["DEBUG", "POPULATE", "50", "shop"]);
    assert!(shop.ask(&["RANDOMKEY"]).starts_with("shop:"));
}
