//! The requests of the page, without a browser.

use balas_tests::certificates::Authority;
use balas_tests::cluster::Cluster;
use balas_tests::group::Members;
use balas_tests::http::{self, Response, open_port};
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::Command;

const JSON: &str = "Content-Type: application/json";
const NO_KEY: &str = "Balas-Key: none";

/// A page, with the headers of its session.
struct Page {
    port: u16,
    session: Vec<String>,
}

impl Page {
    fn open(port: u16) -> Page {
        Page { port, session: vec![NO_KEY.to_owned()] }
    }

    fn log_in(port: u16, user: &str, password: &str) -> Page {
        let response = Page::open(port).post("/api/login", &json!({ "user": user, "password": password }));
        let cookie = response.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        let cookie =
            cookie.and_then(|line| line.strip_suffix("; httponly; samesite=strict")).expect("a cookie");
        let key = parse(&response)["key"].as_str().expect("a key").to_owned();
        Page { port, session: vec![format!("Cookie: other=é; {cookie}"), format!("Balas-Key: {key}")] }
    }

    fn send(&self, line: &str, headers: &[&str], body: &str) -> Response {
        let mut lines = vec![format!("{line} HTTP/1.0"), format!("Content-Length: {}", body.len())];
        lines.extend(headers.iter().map(|&header| header.to_owned()).chain(self.session.clone()));
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            lines.push("Host: 127.0.0.1:8080".to_owned());
        }
        http::exchange(http::connect(self.port), format!("{}\r\n\r\n{body}", lines.join("\r\n")).as_bytes())
    }

    fn get(&self, path: &str) -> Response {
        self.send(&format!("GET {path}"), &[], "")
    }

    fn post(&self, path: &str, body: &Value) -> Response {
        self.send(&format!("POST {path}"), &[JSON], &body.to_string())
    }

    /// Waits until the overview has this many nodes that are up.
    fn wait_for_nodes(&self, count: usize) {
        wait_until("the overview has its nodes", SOON, || {
            self.get("/api/overview").body.matches(r#""state":"up""#).count() == count
        });
    }
}

#[track_caller]
fn parse(response: &Response) -> Value {
    serde_json::from_str(&response.body).unwrap_or_else(|_| panic!("{response:?}"))
}

fn start(directives: &[&str]) -> (Server, u16) {
    let server = Server::start(Kind::Balas, directives);
    let port = open_port(&server);
    (server, port)
}

#[test]
fn the_page_answers_only_under_names_that_no_stranger_owns() {
    let (server, port) = start(&[]);
    let statuses = |host: &str| {
        ["GET /", "GET /api/overview"]
            .map(|line| Page::open(port).send(line, &[&format!("Host: {host}")], "").status)
    };
    for host in ["localhost", "127.0.0.1:1", "[::1]:80", "192.0.2.1"] {
        assert_eq!(statuses(host), [200, 200], "{host}");
    }
    let names = ["ops.example.com:8443", "a.nodes.example.com"];
    assert_eq!(names.map(statuses), [[403, 403]; 2]);
    assert!(
        http::get_with(http::connect(port), "/", &["Host: ops"])
            .body
            .contains("add the name to http-dashboard-hosts")
    );
    server.ok(&["CONFIG", "SET", "http-dashboard-hosts", "Ops.example.com *.nodes.example.com"]);
    assert_eq!(names.map(statuses), [[200, 200]; 2]);
    assert_eq!(
        ["example.com", "127.0.0.1.example.com", "localhost.example.com"].map(statuses),
        [[403, 403]; 3]
    );
    assert_eq!(["", "a@localhost"].map(statuses), [[403, 403], [400, 400]]);
    for value in ["*", "*example.com", "example.com:80", "https://example.com"] {
        assert!(
            server.ask(&["CONFIG", "SET", "http-dashboard-hosts", value]).contains("must be host names"),
            "{value}"
        );
    }
}

#[test]
fn requests_of_other_pages_are_refused() {
    let (_server, port) = start(&["http-dashboard-hosts ops.example.com"]);
    let page = Page::log_in(port, "default", "");
    let foreign = [
        "Origin: http://example.com",
        "Origin: http://127.0.0.1:8081",
        "Origin: null",
        "Sec-Fetch-Site: same-site",
    ];
    for header in foreign {
        for line in ["GET /api/overview", "POST /api/failover", "POST /api/logout", "OPTIONS /api/login"] {
            let response = page.send(line, &[JSON, header], "");
            assert_eq!(response.status, 403, "{line} with {header}");
            assert!(!response.head.contains("access-control"), "{response:?}");
        }
    }
    let image_or_form = Page { port, session: page.session[..1].to_vec() };
    assert_eq!(
        [image_or_form.get("/api/clients").status, image_or_form.post("/api/logout", &json!({})).status],
        [403; 2]
    );
    assert_eq!(page.get("/api/logout").status, 404);
    assert_eq!(parse(&page.get("/api/account"))["has_session"], true);

    let form = r#"{"user":"default","password":""}"#;
    let log_in = |origin| Page::open(port).send("POST /api/login", &[JSON, origin], form);
    assert_eq!(log_in("Origin: http://127.0.0.1:8080").status, 200);
    assert!(log_in("Origin: https://ops.example.com").head.contains("samesite=strict; secure"));

    let head = page.get("/").head;
    for policy in
        ["default-src 'none'", "script-src 'self';", "frame-ancestors 'none'", "x-frame-options: deny"]
    {
        assert!(head.contains(policy), "{head}");
    }
}

#[test]
fn a_session_needs_cookie_and_key_and_ends_with_its_password() {
    let (server, port) = start(&["user ada on >one >two +@all"]);
    let mut admin = server.client();
    server.ok(&["CONFIG", "SET", "requirepass", "secret"]);
    admin.ok(&["AUTH", "secret"]);
    let stranger = Page::open(port);
    for path in ["account", "overview", "slowlog", "clients", "commands", "keys", "slots", "history?node=x"] {
        assert_eq!(stranger.get(&format!("/api/{path}")).status, 401, "{path}");
    }
    assert_eq!(
        ["/api/failover", "/api/track-keys"].map(|path| stranger.post(path, &json!({})).status),
        [401; 2]
    );
    assert_eq!(stranger.post("/api/login", &json!({ "user": "ada", "password": "secret" })).status, 401);
    assert_eq!(stranger.post("/api/login", &json!({ "user": 1 })).status, 400);

    let [one, two, leaving] = ["one", "two", "two"].map(|password| Page::log_in(port, "ada", password));
    for half in [vec![one.session[0].clone(), NO_KEY.to_owned()], vec![one.session[1].clone()]] {
        assert_eq!(Page { port, session: half }.get("/api/account").status, 401);
    }
    let statuses = || [&one, &two, &leaving].map(|page| page.get("/api/overview").status);
    assert_eq!(statuses(), [200, 200, 200]);
    leaving.post("/api/logout", &json!({}));
    assert_eq!(statuses(), [200, 200, 401]);
    for (rule, expected) in [("<one", [401, 200, 401]), ("-info", [401, 403, 401]), ("off", [401, 401, 401])]
    {
        admin.ok(&["ACL", "SETUSER", "ada", rule]);
        assert_eq!(statuses(), expected, "{rule}");
    }
}

#[test]
fn a_user_without_a_password_is_no_way_around_client_certificates() {
    let authority = Authority::new();
    let mut directives = authority.directives();
    directives.push(format!("tls-port {}", free_port()));
    let others = ["http-tls no", "user ada on nopass +@all", "user bob on >secret +@all"];
    let (server, port) = start(&directives.iter().map(String::as_str).chain(others).collect::<Vec<_>>());
    let earlier = Page::log_in(port, "ada", "");
    let mut admin = server.accepted_client();
    admin.ok(&["CONFIG", "SET", "port", "0"]);
    assert!([401, 403].contains(&Page::open(port).get("/api/overview").status));

    admin.ok(&["CONFIG", "SET", "requirepass", "secret"]);
    assert_eq!(earlier.get("/api/overview").status, 401);
    let refused = Page::open(port).post("/api/login", &json!({ "user": "ada", "password": "any" }));
    assert!(refused.status == 403 && refused.body.contains("client certificate"), "{refused:?}");
    Page::log_in(port, "bob", "secret").wait_for_nodes(1);
}

#[test]
fn each_node_applies_its_own_rules() {
    let cluster = Cluster::start(
        &[Kind::Balas; 2],
        &["user ada on >secret +@all", "user bob on >secret +@all -cluster|failover"],
    );
    cluster.form(1);
    let [master, replica] = &cluster.nodes[..] else { unreachable!() };
    let port = open_port(master);
    let [ada, bob] = ["ada", "bob"].map(|user| Page::log_in(port, user, "secret"));
    let cookie_name = |page: &Page| page.session[0].rsplit_once('=').map(|(name, _)| name.to_owned());
    assert_ne!(cookie_name(&ada), cookie_name(&Page::log_in(open_port(replica), "ada", "secret")));
    let failover = json!({ "master": master.address(), "replica": replica.address() });
    assert_eq!(bob.post("/api/failover", &failover).status, 403);
    assert_eq!(
        [&ada, &bob].map(|page| parse(&page.get("/api/account"))["may_fail_over"].clone()),
        [true, false]
    );

    replica.ok(&["ACL", "SETUSER", "ada", "-cluster|failover", "-client|list"]);
    ada.wait_for_nodes(2);
    let refused = ada.post("/api/failover", &failover);
    assert!(refused.status == 409 && refused.body.contains("NOPERM"), "{refused:?}");
    assert!(master.is_master());
    wait_until("the clients are those of the master", SOON, || {
        let clients = parse(&ada.get("/api/clients"))["clients"].clone();
        let rows = clients["rows"].as_array().expect("rows");
        assert!(rows.iter().all(|row| row["node"] == master.address()), "{clients}");
        !rows.is_empty() && clients["notes"].to_string().contains("may not run CLIENT LIST")
    });
    let swapped = json!({ "master": replica.address(), "replica": master.address() });
    assert!(ada.post("/api/failover", &swapped).body.contains("roles have changed"));
}

#[test]
fn each_member_shows_its_group_and_lets_a_user_with_slaveof_fail_over() {
    let (mut members, ports) =
        (Members::new(3, &["user bob on >secret +@all -slaveof"]), [(); 3].map(|()| free_port()));
    let witness = format!("group-witness {}", members.servers[2].address());
    for (server, port) in members.servers.iter_mut().zip(ports) {
        server.add_directives(&[&witness, &format!("http-port {port}")]);
        server.launch();
    }
    for port in [ports[1], ports[2]] {
        let old = members.wait_for_master();
        let pages =
            [("default", ""), ("bob", "secret")].map(|(user, password)| Page::log_in(port, user, password));
        assert_eq!(
            pages.each_ref().map(|page| parse(&page.get("/api/account"))["may_fail_over"].clone()),
            [true, false]
        );
        wait_until("the page shows a healthy group", SOON, || {
            let overview = parse(&pages[0].get("/api/overview"));
            overview["sentinels"].as_array().is_some_and(|voters| voters.len() == 3)
                && overview["problems"] == json!([])
        });
        let failover = json!({ "master": members.servers[old].address() });
        assert_eq!(pages[1].post("/api/failover", &failover).status, 403);
        // A voter refuses until its own polls have shown a suitable replica.
        wait_until("the voter begins the failover", SOON, || {
            let response = pages[0].post("/api/failover", &failover);
            assert!(matches!(response.status, 202 | 409), "{}", response.body);
            response.status == 202
        });
        wait_until("the master is replaced", SOON, || members.named_by(2) == Some(1 - old));
    }
}

#[test]
fn a_visitor_does_not_get_the_user_of_the_node_certificate() {
    let (authority, tls_port) = (Authority::new(), free_port());
    let mut directives = authority.directives();
    directives.push(format!("tls-port {tls_port}"));
    let others = ["tls-replication yes", "tls-auth-clients-user CN", "user node on +@all", "http-tls no"];
    let (server, port) = start(&directives.iter().map(String::as_str).chain(others).collect::<Vec<_>>());
    Page::open(port).wait_for_nodes(1);
    let clients = server.ask(&["CLIENT", "LIST"]);
    let own = clients.lines().find(|line| line.contains(&format!("laddr=127.0.0.1:{tls_port} ")));
    assert!(own.is_some_and(|line| line.contains(" user=default ")), "{clients}");

    // Nor if its own login fails because of a limit.
    server.ok(&["ACL", "SETUSER", "ada", "on", "nopass", "+info", "limit:connections=1"]);
    let mut only_connection = server.client();
    only_connection.ok(&["AUTH", "ada", ""]);
    let page = Page::log_in(port, "ada", "");
    wait_until("the node refuses the login", SOON, || {
        page.get("/api/overview").body.contains(r#""state":"refused""#)
    });
}

#[test]
fn a_replica_does_not_get_the_password() {
    let (master, port) = start(&["user ada on >secret +@all", "repl-diskless-sync-delay 0"]);
    let replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", master.port)]);
    let page = Page::log_in(port, "ada", "secret");
    page.wait_for_nodes(2);
    assert_eq!(page.get(&format!("/api/history?node={}", replica.address())).status, 404);
    assert_eq!(replica.info("acl_access_denied_auth"), "0");
}

#[test]
fn with_tls_only_nodes_with_a_trusted_certificate_get_the_password() {
    let cluster = Cluster::start(
        &[Kind::Balas; 2],
        &["user ada on >secret +@all", "tls-auth-clients no", "http-tls no"],
    );
    cluster.form(2);
    let (authorities, ports) = ([Authority::new(), Authority::new()], [free_port(), free_port()]);
    let trust = |node: &Server, authority: &Authority, port: u16| {
        let directives = authority.directives().join(" ");
        assert_eq!(
            node.ask_line(&format!("CONFIG SET {directives} tls-port {port} tls-replication yes")),
            "OK"
        );
    };
    let [first, second] = &cluster.nodes[..] else { unreachable!() };
    trust(first, &authorities[0], ports[0]);
    trust(second, &authorities[1], ports[1]);
    let page = Page::log_in(open_port(first), "ada", "secret");
    let refusal = "certificate is not signed by a trusted CA";
    wait_until("the page refuses the second node", SOON, || page.get("/api/overview").body.contains(refusal));
    let mut top = Command::new(Kind::Balas.program());
    top.args(["top", &format!("127.0.0.1:{}", ports[0]), "-i", "0.5", "--user", "ada", "-a", "secret"]);
    assert_output(text(top.args(authorities[0].cli_options("node")).output().unwrap()), 0, refusal);
    assert!(!second.ask(&["INFO", "commandstats"]).contains("cmdstat_auth"));

    trust(second, &authorities[0], ports[1]);
    page.wait_for_nodes(2);
    assert!(second.ask(&["INFO", "commandstats"]).contains("cmdstat_auth"));
}

#[test]
fn commands_keys_and_slots_have_rates_between_other_requests() {
    let cluster =
        Cluster::start(&[Kind::Balas; 2], &["cluster-slot-stats-enabled yes", "user bob on >secret +info"]);
    cluster.form(2);
    let [first, second] = &cluster.nodes[..] else { unreachable!() };
    let ports = [first, second].map(open_port);
    assert_eq!(Page::log_in(ports[0], "bob", "secret").post("/api/track-keys", &json!({})).status, 403);
    let (page, of_second) = (Page::open(ports[0]), format!("?node={}", second.id()));
    assert_eq!(page.post(&format!("/api/track-keys{of_second}"), &json!({})).status, 202);
    wait_until("the second node tracks", SOON, || second.ask(&["INFO", "hotkeys"]).contains("active:1"));
    assert!(!first.ask(&["INFO", "hotkeys"]).contains("active:1"));
    wait_until("each table has the key of the second node", SOON, || {
        // SET must be more frequent than the commands of the polls, however slowly this loop runs.
        let mut client = second.client();
        (0..50).for_each(|_| client.ok(&["SET", "a", "in slot 15495"]));
        page.get("/api/overview");
        let [commands, keys, slots] =
            [("commands", "commands"), ("keys", "hot_keys"), ("slots", "hot_slots")].map(|(path, part)| {
                parse(&page.get(&format!("/api/{path}{of_second}")))[part]["rows"][0].clone()
            });
        let is_busy = |rate: &Value| rate.as_f64() > Some(0.0);
        (commands["name"] == "set" && is_busy(&commands["calls_per_s"]))
            && keys["key"] == "a"
            && (slots["slot"] == 15495 && is_busy(&slots["net_in_bytes_per_s"]))
    });
    let link = &parse(&page.get("/api/overview"))["shards"][1]["nodes"][0]["dashboard"];
    assert_eq!(*link, format!("http://127.0.0.1:{}/", ports[1]));
}

#[test]
fn the_browser_cannot_choose_an_address() {
    let cluster = Cluster::start(&[Kind::Balas], &[]);
    cluster.form(1);
    let page = Page::open(open_port(&cluster.nodes[0]));
    page.wait_for_nodes(1);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("a socket");
    let address = listener.local_addr().expect("an address").to_string();
    assert_eq!(page.get(&format!("/api/history?node={address}")).status, 404);
    let failover = json!({ "master": cluster.nodes[0].address(), "replica": address });
    assert_eq!(page.post("/api/failover", &failover).status, 409);
    assert_eq!(listener.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}

#[test]
fn a_node_has_a_history_before_anybody_watches() {
    let server = Server::start(Kind::Balas, &[]);
    server.ok(&["MSET", "a", "1", "b", "2"]);
    assert!(!server.ask(&["INFO", "history"]).contains("sample"));
    let page = Page::open(open_port(&server));
    wait_until("there is a sample", SOON, || server.ask(&["INFO", "history"]).contains("sample0:age_ms="));
    assert!(!server.ask(&["INFO", "everything"]).contains("History"));
    let samples = parse(&page.get(&format!("/api/history?node=127.0.0.1%3A{}", server.port)));
    assert_eq!([&samples[0]["keys"], &samples[0]["master"]], [2.0, 1.0]);
    server.ok(&["CONFIG", "SET", "maxmemory", "1"]);
    wait_until("a sample has the errors", SOON, || {
        server.ask(&["SET", "c", "3"]);
        server.ask(&["GET", "a"]);
        let history = server.ask(&["INFO", "history"]);
        let is_complete = |line: &str| {
            ["maxmemory_bytes=1,", "errors_per_s=", "cpu=", "p99_us="]
                .iter()
                .all(|field| line.contains(field))
        };
        history.lines().any(|line| is_complete(line) && !line.contains("errors_per_s=0.0"))
    });
}

#[test]
fn viewers_evict_no_keys() {
    let directives =
        ["cluster-slot-stats-enabled yes", "maxmemory-policy allkeys-lru", "latency-tracking no"];
    let cluster = Cluster::start(&[Kind::Balas], &directives);
    cluster.form(1);
    let node = &cluster.nodes[0];
    node.ok(&["ACL", "SETUSER", "ada", "on", ">secret", "+@all", "~*"]);
    let port = open_port(node);
    balas_tests::operate::fill(node, 1000);
    let counted_bytes = || {
        let info = node.ask_line("INFO memory");
        let number =
            |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse::<i64>().ok()).unwrap();
        number("used_memory:") - number("mem_not_counted_for_evict:")
    };
    let before_bytes = counted_bytes();
    node.ok(&["CONFIG", "SET", "maxmemory", &(before_bytes + 1_000_000).to_string()]);
    let mut client = node.client();
    for page in [Page::open(port), Page::log_in(port, "ada", "secret")] {
        page.wait_for_nodes(1);
        assert_eq!(page.post("/api/memory", &json!({ "action": "full" })).status, 200);
        wait_until("the slots are listed", SOON, || {
            page.get("/api/slots").body.contains(r#""keys":1,"cpu""#)
        });
        for path in [
            "/api/commands",
            "/api/clients",
            "/api/slowlog",
            "/api/keys",
            "/api/memory",
            "/metrics",
            "/figures",
        ] {
            assert_eq!(page.get(path).status, 200, "{path}");
            client.ok(&["SET", "key:0", "value"]);
        }
    }
    assert!(node.info_number("mem_not_counted_for_evict") > 2_000_000);
    assert_eq!(node.info_number("evicted_keys"), 0);
    // The work in progress hides no other memory.
    assert!(counted_bytes() > before_bytes - 200_000);
}
