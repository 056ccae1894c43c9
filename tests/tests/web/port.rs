//! The sockets of the HTTP port, and the limits of its connections.

use super::start;
use balas_tests::http::{Response, connect, exchange, get, open_port};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::io::{Read, Write};
use std::net::TcpStream;

#[test]
fn the_port_is_off_until_it_is_set_and_follows_config_set() {
    let server = Server::start(Kind::Balas, &["bind 127.0.0.1 127.0.0.2"]);
    assert_eq!(server.client().config("http-port"), "0");
    let first = open_port(&server);
    assert_eq!(get(first, "/healthz").brief(), (200, "ok"));

    let taken = server.ask(&["CONFIG", "SET", "http-port", &server.port.to_string()]);
    assert!(taken.contains("'http-port') - Unable to listen on this port"), "{taken}");
    assert_eq!(get(first, "/healthz").status, 200);

    let second = open_port(&server);
    assert!(TcpStream::connect(("127.0.0.1", first)).is_err());
    let mut old = TcpStream::connect(("127.0.0.2", second)).expect("each address of bind has the port");
    old.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    old.read_exact(&mut [0]).expect("a response");
    server.ok(&["CONFIG", "SET", "bind", "127.0.0.1"]);
    assert!(TcpStream::connect(("127.0.0.2", second)).is_err());
    assert_eq!(get(second, "/healthz").status, 200);
    let later = exchange(old, b"GET /metrics HTTP/1.0\r\n\r\n");
    assert!(!later.body.contains("redis_up"), "a connection to the old address is still served");
}

#[test]
fn a_server_does_not_start_if_the_port_is_taken() {
    let (_first, port) = start(&[]);
    let mut second = Server::new(Kind::Balas, &[&format!("http-port {port}")]);
    second.launch();
    assert_eq!(second.wait_for_exit(), Some(1));
    assert!(second.log().contains(&format!("Failed listening on port {port} (http)")), "{}", second.log());
}

#[test]
fn bad_requests_get_an_error() {
    let (_server, port) = start(&[]);
    let post = |headers: &str, body: &str| {
        format!("POST /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n\r\n{body}")
    };
    for (request, status) in [
        ("*1\r\n$4\r\nPING\r\n".to_owned(), 400),
        ("GET /readyz?exclude=all HTTP/1.0\r\n\r\n".to_owned(), 400),
        (post("Content-Length: 0", ""), 405),
        (post("Content-Length: 99999999999", ""), 413),
        (post("Transfer-Encoding: chunked", &format!("4001\r\n{}\r\n", "x".repeat(0x4001))), 413),
        (format!("GET /healthz HTTP/1.0\r\nCookie: {}", "x".repeat(33 << 10)), 431),
    ] {
        assert_eq!(exchange(connect(port), request.as_bytes()).status, status, "{:.80}", request);
    }
    let head = exchange(connect(port), b"HEAD /healthz HTTP/1.0\r\n\r\n");
    assert_eq!(head.brief(), (200, ""));
}

#[test]
fn the_limit_for_the_head_is_exact() {
    let (_server, port) = start(&[]);
    for (bytes, status) in [(32 << 10, 200), ((32 << 10) + 1, 431), (40 << 10, 431), (60 << 10, 431)] {
        // An earlier request on the connection changes the size of the reads.
        for earlier in ["", "HEAD /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"] {
            let head = format!("{:x<1$}\r\n\r\n", "GET /healthz HTTP/1.0\r\nCookie: ", bytes - 4);
            let mut response = exchange(connect(port), format!("{earlier}{head}").as_bytes());
            if !earlier.is_empty() {
                response = Response::read(response.body.as_bytes());
            }
            assert_eq!(response.status, status, "{bytes} bytes after {earlier:?}");
        }
    }
}

#[test]
fn a_request_names_one_valid_host() {
    let (_server, port) = start(&[]);
    for (head, status) in [
        ("GET /healthz HTTP/1.0", 200),
        ("GET /metrics HTTP/1.0", 200),
        ("GET /healthz HTTP/1.1\r\nHost:", 200),
        ("GET /healthz HTTP/1.1\r\nHost: my_node.example:80", 200),
        ("GET /healthz HTTP/1.1\r\nHost: [fe80::1%25eth0]:80", 200),
        ("GET /healthz HTTP/1.1", 400),
        ("GET /metrics HTTP/1.1", 400),
        ("GET http://localhost/metrics HTTP/1.1", 400),
        ("GET /healthz HTTP/1.1\r\nHost: localhost\r\nhost: localhost", 400),
        ("GET /metrics HTTP/1.0\r\nHost: localhost\r\nHost: site.example", 400),
        ("GET /healthz HTTP/1.1\r\nHost: localhost, site.example", 400),
        ("GET /healthz HTTP/1.1\r\nHost: user@localhost", 400),
        ("GET http://user@localhost/healthz HTTP/1.1\r\nHost: localhost", 400),
        ("GET http://site.example/metrics HTTP/1.1\r\nHost: localhost", 403),
        ("GET http://localhost/metrics HTTP/1.1\r\nHost: site.example", 200),
    ] {
        let request = format!("{head}\r\nConnection: close\r\n\r\n");
        assert_eq!(exchange(connect(port), request.as_bytes()).status, status, "{head}");
    }
}

#[test]
fn idle_connections_make_room_for_a_probe() {
    let (server, port) = start(&[]);
    let idle: Vec<TcpStream> = (0..300).map(|_| connect(port)).collect();
    assert_eq!(get(port, "/readyz").brief(), (200, "ok"));
    let is_closed = |mut stream: &TcpStream| {
        stream.set_nonblocking(true).unwrap();
        stream.read(&mut [0]).is_ok_and(|len| len == 0)
    };
    assert!(
        idle[..300 - 256].iter().all(is_closed),
        "the oldest connections are closed before the probe is served"
    );
    assert_eq!(server.info("connected_clients"), "1");
}

/// All this takes ten seconds, so it shares a test.
#[test]
fn slow_requests_are_ended_and_a_stuck_node_is_not_healthy() {
    let (server, port) = start(&["enable-debug-command yes"]);
    let begin = |bytes: &[u8]| {
        let mut stream = connect(port);
        stream.write_all(bytes).unwrap();
        stream
    };
    let unfinished =
        [begin(b""), begin(b"GET /metr"), begin(b"POST / HTTP/1.0\r\nContent-Length: 9\r\n\r\nx")];
    let _never_reads = begin(&b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(100));
    assert_eq!(server.ask(&["PING"]), "PONG");

    let (saving, of_saving) = start(&["enable-debug-command yes", "rdb-key-save-delay 1000000"]);
    saving.ok(&["DEBUG", "POPULATE", "100"]);
    let mut clients = [saving.client(), server.client()];
    clients[0].send(&["SAVE"]);
    clients[1].send(&["DEBUG", "SLEEP", "100"]);
    assert_eq!(get(port, "/metrics").metrics()["redis_up"], 1.0);
    assert_eq!(unfinished.map(|stream| Response::read(stream).status), [0, 0, 408]);
    wait_until("the node is not healthy", SOON, || {
        get(port, "/healthz").body.starts_with("a command has been running")
    });
    assert_eq!(get(port, "/readyz").status, 503);
    wait_until("the node that saves is not ready", SOON, || get(of_saving, "/readyz").status == 503);
    assert_eq!(get(of_saving, "/healthz").brief(), (200, "ok"));
}
