//! Files as editors save them, and files that the server writes and reads again.

use balas_tests::cluster::Cluster;
use balas_tests::server::{BUS_PORT_OFFSET, Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use cluster_bus::wire::{HeartbeatKind, Message, MessageBody, MessageFlags, MessageHeader, PingExtension};
use cluster_bus::{Epoch, NodeFlags, NodeId, NodeIp, SLOT_BITMAP_LEN};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

/// Returns a file in each form that editors give it.
fn forms(text: &str) -> [Vec<u8>; 4] {
    [
        format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(),
        format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.replace(' ', " \t").into_bytes(),
    ]
}

fn read(server: &Server, name: &str) -> String {
    fs::read_to_string(server.dir.join(name)).expect("a file in UTF-8")
}

fn write(server: &Server, name: &str, content: impl AsRef<[u8]>) {
    fs::write(server.dir.join(name), content).expect("the folder exists");
}

#[test]
fn every_form_of_the_files_gives_the_same_server() {
    let directives = ["# a cache", "include more.conf", "aclfile users.acl", "cluster-enabled yes"];
    let mut server = Server::new(Kind::Balas, &directives);
    let id = "a".repeat(40);
    let nodes =
        format!("{id} :0@0 myself,master - 0 0 3 connected 5-7\nvars currentEpoch 9 lastVoteEpoch 0\n");
    let files = [
        ("redis.conf", forms(&read(&server, "redis.conf"))),
        ("more.conf", forms("# limits\nmaxmemory 1gb\n")),
        ("users.acl", forms("# users\nuser app on nopass\nuser default on >secret ~* +@all\n")),
        ("nodes.conf", forms(&nodes)),
    ];
    for form in 0..4 {
        files.iter().for_each(|(name, forms)| write(&server, name, &forms[form]));
        for _before_and_after_a_rewrite in 0..2 {
            server.restart();
            let mut client = server.client();
            let mut ask = |line: &str| client.call(&line.split(' ').collect::<Vec<_>>()).to_string();
            assert!(ask("PING").starts_with("-NOAUTH"), "form {form}");
            assert_eq!([ask("AUTH secret"), ask("CLUSTER MYID")], ["OK", id.as_str()]);
            assert!(ask("CLUSTER INFO").contains("cluster_current_epoch:9"));
            assert!(ask("CONFIG GET maxmemory").contains("1073741824") && ask("ACL USERS").contains("app"));
            assert_eq!([ask("CONFIG REWRITE"), ask("ACL SAVE")], ["OK", "OK"]);
            assert!(read(&server, "redis.conf").starts_with('#'));
            server.kill();
        }
    }
}

#[test]
fn a_sentinel_reads_and_rewrites_every_form_of_its_file() {
    let mut sentinel = Server::new(Kind::Balas, &["# one master", "sentinel monitor m 127.0.0.1 1 2"]);
    let text =
        read(&sentinel, "redis.conf").replace(" 1 2", &format!(" {} 2", balas_tests::server::free_port()));
    for form in forms(&text) {
        write(&sentinel, "redis.conf", form);
        let ids = [(); 2].map(|()| {
            sentinel.restart_with(&["sentinel"]);
            assert!(sentinel.info("master0").starts_with("name=m,"));
            sentinel.ask(&["SENTINEL", "MYID"])
        });
        assert_eq!(ids[0], ids[1]);
        sentinel.kill();
    }
}

#[test]
fn an_ambiguous_line_is_refused_with_its_cause_and_without_its_password() {
    for (name, line, cause) in [
        ("more.conf", "requirepass\u{a0}swordfish", "no-break space"),
        ("more.conf", "user default\u{a0}on\u{a0}>swordfish", "no-break space"),
        ("more.conf", "maxmemory 1gb # swordfish", "comment"),
        ("more.conf", "bind 127.0.0.1 # swordfish", "comment"),
        ("more.conf", "port 1\nr\0e\0q\0u\0i\0r\0e\0p\0a\0s\0s\0", "UTF-16"),
        ("users.acl", "user default\u{a0}on\u{a0}>swordfish", "no-break space"),
        ("users.acl", "user default on +@all\u{a0}>swordfish", "no-break space"),
        ("users.acl", "user default on >swordfish # note", "comment"),
        ("more.conf", "# note\rrequirepass swordfish\r", "carriage return"),
        ("more.conf", "port 1\n\u{feff}requirepass swordfish", "byte order mark"),
        ("users.acl", "# note\ruser default on >swordfish\r", "carriage return"),
        ("nodes.conf", "# note", "comment"),
    ] {
        let directives = ["include more.conf", "aclfile users.acl", "cluster-enabled yes"];
        let mut server = Server::new(Kind::Balas, &directives);
        ["more.conf", "users.acl"].iter().for_each(|name| write(&server, name, ""));
        write(&server, name, line);
        server.launch();
        assert_eq!(server.wait_for_exit(), Some(1), "{line}");
        assert!(server.log().contains(cause) && !server.log().contains("swordfish"), "{}", server.log());
    }
}

#[test]
fn odd_characters_in_values_keep_their_meaning() {
    let directives =
        ["masterauth a\u{a0}b", "masteruser \"a\\rport 1\"", "loadmodule other.so", "aclfile users.acl"];
    let mut server = Server::new(Kind::Balas, &directives);
    write(&server, "users.acl", "user app on >a\tb\n");
    server.restart();
    for (name, value) in [("masterauth", "a\u{a0}b"), ("masteruser", "a\rport 1")] {
        assert_eq!(server.call(&["CONFIG", "GET", name]).items()[1].to_string(), value);
    }
    server.ok(&["AUTH", "app", "a\tb"]);
    assert!(server.log().contains("line 1: The line contains a no-break space"));
    assert!(server.log().contains("WARNING: The module 'other.so' is not loaded"));
}

#[test]
fn users_of_an_included_file_survive_a_rewrite() {
    let mut server = Server::new(Kind::Balas, &["include users.conf"]);
    write(&server, "users.conf", "user same on >a (~a +get)\nuser changed on >a\nuser deleted on >a\n");
    server.restart_with(&["user argument on"]);
    server.ok(&["ACL", "SETUSER", "changed", "resetpass", ">b"]);
    server.call(&["ACL", "DELUSER", "deleted"]);
    for _ in 0..2 {
        server.ok(&["CONFIG", "REWRITE"]);
        assert!(!read(&server, "redis.conf").contains("user same"));
        server.restart_with(&["user argument on"]);
        let logins = [("same", "a"), ("changed", "b"), ("changed", "a"), ("deleted", "a")];
        assert_eq!(
            logins.map(|(user, password)| server.ask(&["AUTH", user, password]) == "OK"),
            [true, true, false, false]
        );
    }
}

/// Returns a few of the characters that have a meaning in some file.
fn odd_text(random: &mut fastrand::Rng) -> Vec<u8> {
    let pieces: Vec<&[u8]> =
        b"a|a|b|*|*|(|)|)|\"|'|\\|#|,|=|@|:| |\n|\r|\t|\0|\x01|\xff|\xc2\xa0|\xc2\x85|\xef\xbb\xbf|on"
            .split(|&b| b == b'|')
            .collect();
    (0..random.usize(0..4)).flat_map(|_| pieces[random.usize(..pieces.len())]).copied().collect()
}

fn random_rule(random: &mut fastrand::Rng) -> Vec<u8> {
    let plain =
        ["on", "nopass", "+@read", "-get", "+@all", "+config|get", "-select", "allchannels", "limit:ops=5"];
    let prefixes = ["~", "~", "%R~", "%W~", "%RW~", "&", ">", "+select|"];
    match random.u8(..4) {
        0 => plain[random.usize(..plain.len())].into(),
        _ => [prefixes[random.usize(..prefixes.len())].as_bytes(), &odd_text(random)].concat(),
    }
}

#[test]
fn any_accepted_users_are_the_same_after_a_restart() {
    for (directive, save) in
        [("aclfile users.acl", ["ACL", "SAVE"]), ("# no ACL file", ["CONFIG", "REWRITE"])]
    {
        for seed in 0..3 {
            let (mut random, mut server) =
                (fastrand::Rng::with_seed(seed), Server::new(Kind::Balas, &[directive]));
            write(&server, "users.acl", "");
            server.restart();
            let mut client = server.client();
            for _ in 0..2000 {
                let (name, mut rule) = (odd_text(&mut random), random_rule(&mut random));
                if random.u8(..3) == 0 {
                    let escaped: String = rule.iter().map(|byte| format!("\\x{byte:02x}")).collect();
                    rule = [format!("(\"{escaped}\" ").as_bytes(), &random_rule(&mut random), b")"].concat();
                }
                client.call(&[&b"ACL"[..], b"SETUSER", &name, &rule]);
            }
            let before = server.call(&["ACL", "LIST"]);
            assert!(before.items().len() > 100);
            server.ok(&save);
            server.restart();
            let after = server.call(&["ACL", "LIST"]);
            before
                .items()
                .iter()
                .zip(after.items())
                .for_each(|(old, new)| assert_eq!(old, new, "seed {seed}"));
            assert_eq!(before.items().len(), after.items().len(), "seed {seed}");
        }
    }
}

/// Sends a PING with odd names for the node with this ID and port. Returns when the server has read that.
fn send_odd_names(server: &Server, (sender, port): (NodeId, u16), random: &mut fastrand::Rng) {
    let (hostname, nodename) = (odd_text(random), odd_text(random));
    let header = MessageHeader {
        sender,
        master: None,
        current_epoch: Epoch(0),
        config_epoch: Epoch(0),
        slots: &[0; SLOT_BITMAP_LEN],
        repl_offset: 0,
        ip: NodeIp::EMPTY,
        port,
        second_port: 0,
        grants_leases: false,
        balas: None,
        bus_port: port + BUS_PORT_OFFSET,
        flags: NodeFlags::MASTER,
        state_ok: true,
        message_flags: MessageFlags::default(),
    };
    let extensions = vec![PingExtension::Hostname(&hostname), PingExtension::HumanNodename(&nodename)];
    let body = MessageBody::Heartbeat { kind: HeartbeatKind::Ping, gossip: Vec::new(), extensions };
    let mut stream =
        TcpStream::connect(("127.0.0.1", server.port + BUS_PORT_OFFSET)).expect("the bus listens");
    stream.write_all(&Message { header, body }.encode()).expect("it is connected");
    stream.set_read_timeout(Some(SOON)).expect("a valid time");
    stream.read_exact(&mut [0]).expect("a PONG");
}

#[test]
fn any_accepted_names_of_nodes_are_the_same_after_a_restart() {
    let mut cluster = Cluster::start(&[Kind::Balas; 2], &["cluster-node-timeout 60000"]);
    cluster.nodes[0].ok(&["CLUSTER", "MEET", "127.0.0.1", &cluster.nodes[1].port.to_string()]);
    cluster.wait_until_all_have_met();
    let peer = NodeId::parse(cluster.nodes[1].id().as_bytes()).expect("a node ID");
    let peer_port = cluster.nodes[1].port;
    cluster.nodes[1].pause();
    let server = &mut cluster.nodes[0];
    // The ID and the address of each node, with all its names.
    let names = |server: &Server| {
        server.ok(&["CLUSTER", "SAVECONFIG"]);
        let file = read(server, "nodes.conf");
        let mut lines: Vec<String> = file.lines().map(|line| line.split(' ').take(2).collect()).collect();
        lines.sort();
        lines
    };
    let mut with_peer_name = 0;
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        send_odd_names(server, (peer, peer_port), &mut random);
        for name in ["cluster-announce-hostname", "cluster-announce-human-nodename", "cluster-announce-ip"] {
            server.call(&[&b"CONFIG"[..], b"SET", name.as_bytes(), &odd_text(&mut random)]);
        }
        server.ok(&["CONFIG", "REWRITE"]);
        let before = names(server);
        with_peer_name +=
            before.iter().filter(|line| line.starts_with(peer.as_str()) && line.contains("nodename")).count();
        server.kill();
        server.restart();
        wait_until(&format!("seed {seed}: the file has {before:?}"), SOON, || names(server) == before);
    }
    assert!(with_peer_name > 0, "the server has ignored all messages");
}
