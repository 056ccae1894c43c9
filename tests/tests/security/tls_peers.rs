//! What a server demands of the other side of TLS: names, groups and types of keys.

use balas_tests::certificates::Authority;
use balas_tests::missing::tool;
use balas_tests::sentinel;
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};

const WRONG_NAME: &str = "it lacks the expected name";

/// Prepares a server that connects with TLS, and returns it with its port for TLS.
fn prepare(authority: &Authority, directives: &[&str]) -> (Server, String) {
    let (port, mut lines) = (free_port().to_string(), authority.directives());
    lines.extend([format!("tls-port {port}"), "tls-cluster yes".into(), "tls-replication yes".into()]);
    let lines: Vec<&str> = lines.iter().map(String::as_str).chain(directives.iter().copied()).collect();
    (Server::new(Kind::Balas, &lines), port)
}

fn start(authority: &Authority, directives: &[&str]) -> (Server, String) {
    let (mut server, port) = prepare(authority, directives);
    server.restart();
    (server, port)
}

/// Whether a new server with this directive can send a key to the port.
fn reaches(authority: &Authority, directive: &str, port: &str) -> bool {
    let (source, _) = start(authority, &[directive]);
    source.ok(&["SET", "key", "1"]);
    source.ask(&["MIGRATE", "127.0.0.1", port, "key", "0", "60000", "REPLACE"]) == "OK"
}

#[test]
fn another_server_needs_an_expected_name_and_a_client_does_not() {
    let authority = Authority::new();
    let (_plain, plain_port) = start(&authority, &["tls-auto-reload-interval 0"]);
    assert!(reaches(&authority, "tls-expected-peer-name node", &plain_port));
    authority.issue_for("node", &["a.b.test", "*.wild.test", "f*.part.test", "*.test"]);
    let (target, port) = start(&authority, &["tls-expected-peer-name other"]);
    let accepts = |names: &str| reaches(&authority, &format!("tls-expected-peer-name '{names}'"), &port);
    for names in ["other A.b.test", ".b.test", "x.wild.test"] {
        assert!(accepts(names), "{names}");
    }
    assert!(!accepts("node b.test .a.b.test *.b.test wild.test x.y.wild.test foo.part.test ."));
    assert!(target.ask_line("CONFIG SET tls-expected-peer-name 127.0.0.1").contains("DNS names"));
}

#[test]
fn the_bus_refuses_a_node_without_the_expected_name() {
    let (authority, bus_ports) = (Authority::new(), [free_port(), free_port()]);
    let [(strict, port), (other, _)] = bus_ports.map(|bus| {
        let bus = format!("cluster-port {bus}");
        start(
            &authority,
            &["cluster-enabled yes", "cluster-bus-port-protected-mode yes", "loglevel debug", &bus],
        )
    });
    assert!(strict.ask_line("CONFIG SET tls-cluster no").contains("needs tls-cluster yes"));
    strict.ok(&["CONFIG", "SET", "tls-expected-peer-name", "member"]);
    let meet = || other.ok(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus_ports[0].to_string()]);
    meet();
    wait_until("the link is refused", SOON, || strict.log().contains(WRONG_NAME));
    assert_eq!(strict.view().len(), 1);
    strict.ok(&["CONFIG", "SET", "tls-expected-peer-name", "node"]);
    meet();
    wait_until("the nodes have met", SOON, || strict.view().len() == 2);
}

#[test]
fn a_sentinel_can_require_the_address_in_a_certificate() {
    let authority = Authority::new();
    authority.issue_for("node", &["127.0.0.2"]);
    let (master, port) = start(&authority, &[]);
    let monitor = format!("sentinel monitor m 127.0.0.1 {port} 1");
    let (mut watcher, _) =
        prepare(&authority, &[&monitor, "sentinel tls-verify-hostnames yes", "loglevel debug"]);
    sentinel::launch(&mut watcher);
    watcher.wait_until_ready();
    wait_until("the link is refused", SOON, || watcher.log().contains(WRONG_NAME));
    authority.issue_for("node", &["127.0.0.1"]);
    master.ok(&["CONFIG", "SET", "tls-cert-file", &authority.dir.file("node.crt")]);
    let run_id = master.info("run_id");
    wait_until("the link is up", SOON, || watcher.ask_line("SENTINEL MASTER m").contains(&run_id));
    watcher.ok(&["SENTINEL", "CONFIG", "SET", "tls-verify-hostnames", "no"]);
    assert_eq!(watcher.call(&["SENTINEL", "CONFIG", "GET", "tls-verify-hostnames"]).texts()[1], "no");
}

#[test]
fn both_sides_use_only_their_groups() {
    let authority = Authority::new();
    let (target, port) = start(&authority, &["tls-groups X25519MLKEM768/*secp384r1:?x448"]);
    assert!(target.log().contains("'X25519MLKEM768' is not supported"), "{}", target.log());
    assert!(target.call(&["CONFIG", "SET", "tls-groups", "X25519MLKEM768"]).is_error());
    assert!(reaches(&authority, "tls-groups X25519:P-384", &port));
    assert!(!reaches(&authority, "tls-groups DEFAULT:-P-384", &port));
}

#[test]
fn a_client_gets_the_certificate_that_it_can_verify() {
    let authority = Authority::new();
    let openssl = |line: &str| {
        let output = tool("openssl").args(line.split(' ')).current_dir(&authority.dir).output().unwrap();
        String::from_utf8_lossy(&output.stdout).replace(' ', "")
    };
    openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=second -keyout alt.key -out alt.crt");
    let (server, port) = start(&authority, &["tls-auth-clients no"]);
    let [certificate, key] = ["alt.crt", "alt.key"].map(|name| authority.dir.file(name));
    assert!(server.call(&["CONFIG", "SET", "tls-alt-cert-file", &certificate]).is_error());
    server.ok(&["CONFIG", "SET", "tls-alt-cert-file", &certificate, "tls-alt-key-file", &key]);
    for (options, name) in
        [("-tls1_3", "node"), ("-sigalgs rsa_pss_rsae_sha256", "second"), ("-tls1_2 -cipher aRSA", "second")]
    {
        let output = openssl(&format!("s_client -connect 127.0.0.1:{port} {options}"));
        assert!(output.contains(&format!("subject=CN={name}")), "{options}: {output}");
    }
}
