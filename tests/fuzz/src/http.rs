//! All bytes of a connection to the HTTP port, which runs in this process: no handler fails, and nothing that needs a login
//! is served without one.

use balas_tests::server::free_port;
use config::{Config, ParamValues};
use node::Server;
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, LazyLock};

/// The HTTP port of a node that has no port for clients, so that the dashboard connects to nothing.
static ADDRESS: LazyLock<SocketAddr> = LazyLock::new(|| {
    crate::register_commands();
    let (port, mut values) = (free_port(), ParamValues::default());
    let directives = [
        ("bind", "127.0.0.1"),
        ("port", "0"),
        ("http-port", &port.to_string()),
        ("requirepass", "secret"),
        ("auth-delay-max", "0"),
    ];
    directives.iter().for_each(|(name, value)| values.preset(name, value));
    let server: Arc<Server> =
        Server::new(Config::new(values, None), None).expect("the settings are valid").into();
    server.acl.load_at_start(&server.settings(), &[]).expect("there are no further users");
    server.http_listeners.listen_to(&server.settings()).expect("the port is free");
    web::start_if_needed(&server).expect("a thread");
    (Ipv4Addr::LOCALHOST, port).into()
});

pub fn check(input: &[u8]) {
    let responses = responses_to(input);
    assert!(responses.is_empty() || responses.starts_with("HTTP/1."), "{responses}");
    assert!(!responses.contains(" 500 Internal Server Error\r\n"), "{responses}");
    // Only `/figures` has this field.
    if responses.contains("\"run_id\":") {
        assert!(input.to_ascii_lowercase().windows(14).any(|name| name == b"authorization:"), "{responses}");
    }
}

pub fn responses_to(input: &[u8]) -> String {
    // The port limits the requests of each address, so the addresses 127.1.x.x take turns.
    static CONNECTIONS: AtomicU16 = AtomicU16::new(0);
    let [high, low] = CONNECTIONS.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from(([127, 1, high, low], 0)).into()).expect("a loopback address");
    while let Err(error) = socket.connect(&(*ADDRESS).into()) {
        // libFuzzer's timer interrupts system calls.
        assert_eq!(error.kind(), std::io::ErrorKind::Interrupted, "the port is open: {error}");
    }
    let (mut stream, mut responses) = (TcpStream::from(socket), Vec::new());
    // A server that has not read everything resets the connection.
    let _ = stream.write_all(input).and_then(|()| stream.shutdown(Shutdown::Write));
    let _ = stream.read_to_end(&mut responses);
    String::from_utf8_lossy(&responses).into_owned()
}
