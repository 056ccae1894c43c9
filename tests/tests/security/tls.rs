//! TLS, with redis-cli and stock servers at the other end.

use balas_tests::certificates::Authority;
use balas_tests::missing::tool;
use balas_tests::server::{Kind, Server, both, free_port};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

/// A server with a port for TLS, beside the plain one.
struct TlsServer {
    server: Server,
    port: String,
}

impl TlsServer {
    fn start(kind: Kind, authority: &Authority, directives: &[&str]) -> TlsServer {
        let port = free_port().to_string();
        let mut lines = authority.directives();
        lines.push(format!("tls-port {port}"));
        let lines: Vec<&str> = lines.iter().map(String::as_str).chain(directives.iter().copied()).collect();
        TlsServer { server: Server::start(kind, &lines), port }
    }

    /// Runs redis-cli as the owner of a certificate, with this standard input. Returns its output, or its error.
    fn cli(&self, options: &[String], input: &str, command: &[&str]) -> String {
        let mut process = tool("redis-cli")
            .args(["-p", &self.port])
            .args(options)
            .args(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("redis-cli is installed");
        // Fails if redis-cli does not read it.
        let _ = process.stdin.take().expect("it is piped").write_all(input.as_bytes());
        let output = process.wait_with_output().expect("redis-cli ends");
        let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
        String::from_utf8_lossy(&text).trim_end().to_owned()
    }
}

#[test]
fn large_values_and_long_pipelines_arrive_unchanged() {
    let authority = Authority::new();
    let node = TlsServer::start(Kind::Balas, &authority, &["io-threads 2"]);
    let options = authority.cli_options("node");
    let value: String = (0..3_000_000).map(|at| char::from(b'a' + (at % 23) as u8)).collect();
    assert_eq!(node.cli(&options, &value, &["-x", "SET", "large"]), "OK");
    assert!(node.cli(&options, "", &["GET", "large"]) == value, "the value has changed");
    let commands: String = (0..50_000).map(|n| format!("SET key:{n} {n}\r\n")).collect();
    assert!(node.cli(&options, &commands, &["--pipe"]).ends_with("errors: 0, replies: 50000"));
    assert_eq!(node.server.ask(&["GET", "key:49999"]), "49999");
}

#[test]
fn balas_and_stock_replicate_from_each_other() {
    let authority = Authority::new();
    for (master, replica) in
        [(Kind::Balas, Kind::Balas), (Kind::Balas, Kind::Stock), (Kind::Stock, Kind::Balas)]
    {
        let master = TlsServer::start(master, &authority, &["repl-diskless-sync-delay 0"]);
        master.server.ok(&["SET", "before", &"x".repeat(500_000)]);
        let of = format!("replicaof 127.0.0.1 {}", master.port);
        let replica = TlsServer::start(replica, &authority, &["tls-replication yes", &of]);
        wait_until("the replica is connected", SOON, || replica.server.info("master_link_status") == "up");
        for n in 0..200 {
            master.server.ok(&["SET", "after", &format!("{n}{}", "y".repeat(n * 100))]);
        }
        wait_until("the replica has the last write", SOON, || {
            replica.server.ask(&["GET", "after"]).starts_with("199y")
        });
        assert_eq!(replica.server.ask(&["STRLEN", "before"]), "500000");
    }
}

#[test]
fn a_certificate_decides_who_may_connect_and_as_which_user() {
    let (authority, other) = (Authority::new(), Authority::new());
    authority.issue("alice", "alice");
    let node =
        TlsServer::start(Kind::Balas, &authority, &["tls-auth-clients-user CN", "user alice on +@all ~*"]);
    let who = |options: &[String]| node.cli(options, "", &["ACL", "WHOAMI"]);
    assert_eq!(who(&authority.cli_options("alice")), "alice");
    assert_eq!(who(&authority.cli_options("node")), "default", "there is no user with this name");
    assert_eq!(node.server.info_number("acl_access_denied_tls_cert"), 1);
    assert_ne!(who(&other.cli_options("node")), "default", "its authority is unknown");
    let anonymous = &authority.cli_options("node")[..3];
    assert_ne!(who(anonymous), "default", "it has no certificate");
    node.server.ok(&["CONFIG", "SET", "tls-auth-clients", "optional"]);
    assert_eq!(who(anonymous), "default");
}

/// Clients that trust both authorities never notice that everything is replaced.
#[test]
fn new_certificates_are_used_without_a_restart() {
    let (old, new) = (Authority::new(), Authority::new());
    let node = TlsServer::start(Kind::Balas, &old, &["tls-auto-reload-interval 1", "tls-auth-clients no"]);
    let serial = || node.server.info("tls_server_cert_serial");
    let first = serial();
    let read = |authority: &Authority, name: &str| fs::read(authority.dir.join(name)).expect("a file");
    let install = |name: &str, content: &[u8]| fs::write(old.dir.join(name), content).expect("a file");
    let trusted = [read(&old, "ca.crt"), read(&new, "ca.crt")].concat();
    let both = old.dir.file("both.crt");
    fs::write(&both, trusted).expect("a file");
    let options = ["--tls".to_owned(), "--cacert".to_owned(), both];

    // A certificate without its key is not used.
    install("node.crt", &read(&new, "node.crt"));
    let refusal = "The new TLS files cannot be used. The old certificates stay in use.";
    wait_until("the refusal is logged", SOON, || node.server.log().contains(refusal));
    assert_eq!(serial(), first);
    assert_eq!(node.cli(&options, "", &["PING"]), "PONG");

    install("node.key", &read(&new, "node.key"));
    wait_until("the new certificate is used", SOON, || serial() != first);
    assert_eq!(node.cli(&options, "", &["PING"]), "PONG");
    let seconds = node.server.info_number("tls_server_cert_expires_in_seconds");
    assert!(seconds > 0, "{seconds}");
}

#[test]
fn an_expired_certificate_is_reported() {
    let authority = Authority::new();
    authority.issue_until("node", 2020);
    let node = TlsServer::start(Kind::Balas, &authority, &["tls-auth-clients no"]);
    let warning = "WARNING: The certificate in tls-cert-file has expired.";
    wait_until("the log contains a warning", SOON, || node.server.log().contains(warning));
    assert!(node.server.info_number("tls_server_cert_expires_in_seconds") < 0);
    // The client decides whether it accepts this.
    let ca = authority.dir.file("ca.crt");
    let refused = node.cli(&["--tls".to_owned(), "--cacert".to_owned(), ca], "", &["PING"]);
    assert!(refused.contains("certificate verify failed"), "{refused}");
}

#[test]
fn clients_that_do_not_speak_tls_get_nothing() {
    let authority = Authority::new();
    for kind in both() {
        let node = TlsServer::start(kind, &authority, &[]);
        let port: u16 = node.port.parse().expect("a port");
        // Handshakes that never continue do not delay others.
        let _silent: Vec<TcpStream> =
            (0..50).map(|_| TcpStream::connect(("127.0.0.1", port)).expect("it listens")).collect();
        let mut plain = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        plain.write_all(b"PING\r\n").expect("it is connected");
        let mut answer = Vec::new();
        // The server may close the connection while there is unread data, which is an error here.
        let _ = plain.read_to_end(&mut answer);
        assert_eq!(answer, b"", "{kind:?}");
        assert_eq!(node.cli(&authority.cli_options("node"), "", &["PING"]), "PONG");
    }
}
