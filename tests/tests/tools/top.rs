//! `balas top`, on a terminal and as plain text.

use super::pty::Pty;
use balas_tests::certificates::Authority;
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server, free_port, signal};
use balas_tests::wait::{SOON, wait_until};
use nix::sys::signal::Signal;
use nix::sys::termios::{LocalFlags, tcgetattr};
use std::net::TcpListener;
use std::num::NonZero;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

/// `balas top` on a terminal of 80 columns and 24 lines.
struct Top {
    pty: Pty,
    terminal: vt100::Parser,
    /// All that it has written.
    written: Vec<u8>,
}

impl Top {
    fn start(address: &str) -> Top {
        Top::start_with(address, &[], &[])
    }

    fn start_with(address: &str, options: &[&str], variables: &[(&str, &str)]) -> Top {
        let pty = Pty::start((80, 24), |command| {
            command.args(["top", address, "-i", "0.5"]).args(options).envs(variables.iter().copied());
        });
        let [columns, rows] = [80, 24].map(|size| NonZero::new(size).unwrap());
        Top { pty, terminal: vt100::Parser::new(rows, columns, 0), written: Vec::new() }
    }

    fn press(&mut self, keys: &str) -> &mut Top {
        self.pty.press(keys);
        self
    }

    #[track_caller]
    fn wait(&mut self, what: &str, condition: impl Fn(&vt100::Screen) -> bool) -> &mut Top {
        let deadline = balas_tests::wait::now() + SOON;
        while !condition(self.terminal.screen()) {
            let left = deadline.checked_duration_since(balas_tests::wait::now());
            let Some(more) = left.and_then(|left| self.pty.output.recv_timeout(left).ok()) else {
                panic!("expected {what} on this screen:\n{}", lines(self.terminal.screen()).join("\n"));
            };
            self.terminal.process(&more);
            self.written.extend(more);
        }
        self
    }

    /// Waits for a line that contains all these texts.
    #[track_caller]
    fn expect(&mut self, texts: &[&str]) -> &mut Top {
        self.wait(&format!("{texts:?}"), |screen| lines(screen).iter().any(|line| has_all(line, texts)))
    }

    /// Waits for a line with the texts `first`, and below it one with the texts `second`.
    #[track_caller]
    fn expect_pair(&mut self, first: &[&str], second: &[&str]) -> &mut Top {
        self.wait(&format!("{first:?} above {second:?}"), |screen| {
            lines(screen).windows(2).any(|pair| has_all(&pair[0], first) && has_all(&pair[1], second))
        })
    }

    fn is_raw(&self) -> bool {
        !tcgetattr(&self.pty.keyboard).unwrap().local_flags.contains(LocalFlags::ECHO | LocalFlags::ICANON)
    }

    #[track_caller]
    fn expect_restored(&mut self) {
        self.wait("the normal screen", |screen| !screen.alternate_screen() && !screen.hide_cursor());
        wait_until("the terminal echoes", SOON, || !self.is_raw());
    }
}

/// Returns the lines, with one space between their words.
fn lines(screen: &vt100::Screen) -> Vec<String> {
    screen.rows(0, 80).map(|line| words(&line)).collect()
}

fn words(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn has_all(line: &str, texts: &[&str]) -> bool {
    texts.iter().all(|text| line.contains(text))
}

/// Runs it without a terminal. Returns the exit code, and the output followed by the errors.
fn plain(address: &str, options: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(Kind::Balas.program());
    let output = command.args(["top", address, "-i", "0.5"]).args(options).env_clear().output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), text.lines().map(words).collect::<Vec<_>>().join("\n"))
}

#[test]
fn a_cluster_stays_visible_while_its_first_node_dies_and_another_one_pauses() {
    let mut cluster = Cluster::of_six(&[]);
    let at: Vec<String> = cluster.nodes.iter().map(Server::address).collect();
    cluster.nodes[0].ok(&["SET", "b", "in slot 3300"]);
    start_migration(6000, &cluster.nodes[1], &cluster.nodes[2]);
    let mut top = Top::start(&at[0]);
    top.expect(&["WARNING slot 6000 is being moved"]);
    cluster.nodes[1..3].iter().for_each(|node| node.ok(&["CLUSTER", "SETSLOT", "6000", "STABLE"]));
    top.expect(&["cluster: 3 shards, 6 nodes"]).expect(&["OK No problems."]);
    top.expect(&["NODE ROLE SLOTS MEM KEYS OPS/S HIT NET/S LAG P99"]);
    top.expect_pair(&[&at[0], "master 0-5461", " 1 "], &[&format!("└ {} replica", at[3]), " 1 ", " 0B "]);
    top.press("5").expect(&["only keys are counted"]).expect(&["3300", &at[0], " 1"]).press("1");

    top.expect(&[&at[4], "replica", " 0B "]);
    cluster.nodes[4].pause();
    top.expect(&[&format!("WARNING replica {} ", at[4]), "its last answer was"]);
    cluster.nodes[0].kill();
    top.expect_pair(&[&at[3], "master 0-5461"], &[&format!("└ {} replica", at[0]), "connection refused"]);
    top.press("7").expect(&[&format!("{} has become master in place of {}", at[3], at[0])]);

    cluster.nodes[4].resume();
    cluster.nodes[0].restart();
    top.expect(&[&at[0], "has restarted"]).expect(&[&at[4], "is back"]).expect(&["OK No problems."]);
    let screen = lines(top.terminal.screen());
    assert!(
        !screen.iter().any(|line| has_all(line, &[&format!("{} has become master", at[0])])),
        "{screen:#?}"
    );
}

#[test]
fn a_master_that_only_top_cannot_reach_is_no_outage() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let port = free_port().to_string();
    cluster.nodes[1].ok(&["CONFIG", "SET", "cluster-announce-port", &port]);
    wait_until("the port is known", SOON, || {
        cluster.nodes[0].ask(&["CLUSTER", "NODES"]).contains(&format!(":{port}@"))
    });
    let mut top = Top::start(&cluster.nodes[0].address());
    top.expect(&["WARNING master", &port, "cannot be reached from here"]).expect(&["keys 0+?"]);
}

#[test]
fn a_sentinel_group_is_followed_through_a_failover_without_its_first_sentinel() {
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas; 3], &["down-after-milliseconds 1000"]);
    let (master, replica) = (group.servers[0].address(), group.servers[1].address());
    let first = group.sentinels[0].address();
    let mut top = Top::start(&first);
    top.expect(&["3 Sentinels: 1 group, 2 nodes"])
        .expect_pair(&[&master, "master m"], &[&replica, "replica"]);
    group.sentinels[0].kill();
    top.expect(&[&format!("WARNING Sentinel {first} is down")]);
    group.sentinels[1].ok(&["SENTINEL", "FAILOVER", "m"]);
    top.expect_pair(&[&replica, "master m"], &[&master, "replica"]);
}

#[test]
fn stock_servers_show_recent_figures_and_their_replicas() {
    for kind in [Kind::Stock, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed()) {
        let directives = ["bind 127.0.0.1", "repl-diskless-sync-delay 0", "enable-debug-command yes"];
        let mut servers = Server::start_all(&[kind; 2], &directives);
        let (port, replica) = (servers[0].port.to_string(), servers[1].address());
        servers[1].ok(&["REPLICAOF", "127.0.0.1", &port]);
        // The replica knows the master under another address.
        let master = format!("localhost:{port}");
        let mut top = Top::start(&master);
        top.expect_pair(&[&master, "master"], &[&replica, "replica", " 0B "])
            .expect(&["standalone: 2 nodes"]);
        let has_slow_p99 =
            |screen: &vt100::Screen| lines(screen).iter().any(|l| has_all(l, &[&master, "ms"]));
        top.wait("a p99 of milliseconds", |screen| {
            servers[0].ok(&["DEBUG", "SLEEP", "0.02"]);
            has_slow_p99(screen)
        });
        top.wait("a p99 without the earlier commands", |screen| !has_slow_p99(screen));
        top.press("4").expect(&[&master, "DEBUG SLEEP 0.02"]);
        top.press("2").expect(&["COMMAND CALLS/S"]).expect(&["debug 0 0.0% - - 0 "]);
        top.press("6").expect(&["does not support HOTKEYS GET"]).press("1");
        servers[0].kill();
        top.expect(&[&format!("CRITICAL master {master} is down")]).expect(&[&replica, "NO LINK"]);
    }
}

#[test]
fn nodes_list_clients_and_track_keys_only_on_request() {
    for kind in [Kind::Balas, Kind::Redis8].into_iter().filter(|kind| kind.is_installed()) {
        let server = Server::start(kind, &[]);
        let mut top = Top::start(&server.address());
        top.expect(&["OK No problems."]).press("t6").expect(&["no keys have been tracked"]);
        assert!(!server.ask(&["INFO", "commandstats"]).contains("client|list"));
        top.press("t").expect(&["keys are being tracked"]);
        server.ok(&["SET", "hot\x1b[2J", "value"]);
        top.expect(&[&server.address(), r"hot\x1b[2J"]);
    }
}

#[test]
fn names_stay_text_and_no_colour_is_needed() {
    let server = Server::start(Kind::Balas, &["slowlog-log-slower-than 0", "maxmemory 1"]);
    let mut client = server.client();
    client.call(&["CLIENT", "SETNAME", &format!("<b>{}end", "long".repeat(30))]);
    client.call(&["ECHO", "\x1b]0;title\x07\u{9b}2J\u{202e}日本\r\n"]);
    server.ok(&["CONFIG", "SET", "slowlog-log-slower-than", "-1"]);
    let mut top = Top::start_with(&server.address(), &["--view", "slowlog"], &[("NO_COLOR", "1")]);
    top.expect(&["CRITICAL", "maxmemory is reached"]).expect(&["[4 Slow log]"]);
    top.expect(&[r"ECHO \x1b]0;title\x07\xc2\x9b2J\u{202e}日本"]);
    top.press("3").expect(&["<b>long", "…", "echo"]).press("ssr");
    let cells = (0..24).flat_map(|row| (0..80).map(move |column| (row, column)));
    for cell in cells.filter_map(|(row, column)| top.terminal.screen().cell(row, column)) {
        assert_eq!((cell.fgcolor(), cell.bgcolor()), (vt100::Color::Default, vt100::Color::Default));
    }
    let written = String::from_utf8_lossy(&top.written);
    assert!(!written.contains(['\x07', '\u{9b}', '\u{202e}']) && !written.contains("\x1b]"));
    let (_, text) = plain(&server.address(), &["--view", "slowlog"]);
    assert!(text.contains(r"ECHO \x1b]0;title\x07") && !text.contains('\x1b'), "{text}");
}

#[test]
fn the_terminal_is_restored_after_keys_and_signals() {
    let server = Server::start(Kind::Balas, &[]);
    let start = || {
        let mut top = Top::start(&server.address());
        assert!(top.expect(&["q quit"]).is_raw());
        top
    };
    for key in ["q", "\x03"] {
        let mut top = start();
        top.press(key).expect_restored();
        assert_eq!(top.pty.wait().code(), Some(0));
    }
    for ending in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        let mut top = start();
        signal(top.pty.child.id(), &ending.as_str()["SIG".len()..]);
        top.expect_restored();
        assert_eq!(top.pty.wait().signal(), Some(ending as i32));
    }
    let mut top = start();
    top.press("\x1a").expect_restored();
    let status = format!("/proc/{}/status", top.pty.child.id());
    wait_until("it stops", SOON, || std::fs::read_to_string(&status).unwrap().contains("T (stopped)"));
    signal(top.pty.child.id(), "CONT");
    top.expect(&["q quit"]).press("q").expect_restored();
}

#[test]
fn a_user_without_rights_sees_the_shards_and_the_reasons() {
    let cluster = Cluster::start(&[Kind::Balas], &["user viewer on >secret +@all -@dangerous"]);
    cluster.form(1);
    let node = &cluster.nodes[0];
    let mut top = Top::start_with(&node.address(), &["--user", "viewer", "-a", "secret"], &[]);
    top.expect(&[&node.address(), "master 0-16383 - - -"]);
    top.press("3").expect(&["the user may not run CLIENT LIST"]);
    top.press("7").expect(&["NOTE", "metrics are missing: the user may not run INFO"]);
    // Each command was tried once: INFO setup to recognize a group, INFO, LATENCY HISTOGRAM and CLIENT LIST.
    assert_eq!(node.info_number("acl_access_denied_cmd"), 4);
    node.ok(&["ACL", "SETUSER", "viewer", "-cluster"]);
    let (_, text) = plain(&node.address(), &["--user", "viewer", "-a", "secret"]);
    assert!(
        text.contains("WARNING without CLUSTER NODES") && text.contains("may not run CLUSTER INFO"),
        "{text}"
    );
}

#[test]
fn without_a_terminal_it_prints_one_table_or_the_reason() {
    let (authority, port) = (Authority::new(), free_port());
    let directives =
        [authority.directives(), vec![format!("tls-port {port}"), "requirepass secret".into()]].concat();
    let server = Server::start(Kind::Balas, &directives.iter().map(String::as_str).collect::<Vec<_>>());
    let (address, tls) = (format!("127.0.0.1:{port}"), authority.cli_options("node"));
    let options: Vec<&str> = tls.iter().map(String::as_str).chain(["-a", "secret"]).collect();
    let (code, text) = plain(&address, &options);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!((code, lines[0]), (Some(0), &*format!("{address} standalone: 1 node")), "{text}");
    assert!(lines[3].starts_with("NODE ROLE MEM USED KEYS OPS/S") && lines.len() == 5, "{text}");
    assert!(has_all(lines[4], &[&address, "master", "Balas"]), "{text}");

    let (_, json) = plain(&server.address(), &["-a", "secret", "--json"]);
    let node = &serde_json::from_str::<serde_json::Value>(&json).unwrap()["shards"][0]["nodes"][0];
    assert_eq!((&node["state"], &node["figures"]["ops_per_s"]), (&"up".into(), &0.0.into()), "{json}");

    for (address, options, reason) in [
        (server.address(), &[][..], "requires a password"),
        (server.address(), &["-a", "wrong"], "does not accept this password"),
        (format!("127.0.0.1:{}", free_port()), &[], "cannot connect"),
        (server.address(), &["--view", "all"], "invalid value"),
    ] {
        let (code, text) = plain(&address, options);
        assert!(code == Some(1) && text.contains(reason), "{text}");
    }
}

#[test]
fn more_silent_nodes_than_threads_are_all_shown() {
    let master = Server::start(Kind::Balas, &["repl-diskless-sync-delay 1000"]);
    // Each of these replicas accepts connections, and never answers.
    let replica = |_| {
        let (listener, mut link) = (TcpListener::bind("127.0.0.1:0").unwrap(), master.client());
        link.call(&["REPLCONF", "listening-port", &listener.local_addr().unwrap().port().to_string()]);
        link.send(&["PSYNC", "?", "-1"]);
        (listener, link)
    };
    let _replicas: Vec<_> = (0..100).map(replica).collect();
    wait_until("the master lists them", SOON, || master.info_number("connected_slaves") == 100);
    let mut top = Top::start(&master.address());
    top.expect(&["standalone: 101 nodes"])
        .expect(&["WARNING replicas", "and 98 more nodes"])
        .expect(&[&master.address(), "master"]);
    top.press("G").expect(&["of 101"]).expect(&["└", "SILENT"]);
    top.press("/Master\r").expect(&["/Master 1 row."]).expect(&[&master.address(), "master"]);
}

#[test]
fn monitoring_traffic_is_hidden_until_requested() {
    let server = Server::start(Kind::Balas, &[]);
    let (mut application, mut dashboard) = (server.client(), server.client());
    application.ok(&["SET", "key", "value"]);
    dashboard.ok(&["CLIENT", "SETNAME", "balas-survey"]);
    let mut top = Top::start(&server.address());
    top.expect(&["conns 1"]).press("2").expect(&["Monitoring is hidden"]).expect(&["set "]);
    top.wait("no row for INFO", |screen| !screen.contents().contains("info "));
    top.press("m").expect(&["info "]).expect(&["conns 3"]);
    drop(dashboard);
    top.expect(&["conns 2"]).press("m").expect(&["conns 1"]);
}
