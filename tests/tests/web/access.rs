//! Logins, protected mode and TLS on the HTTP port.

use super::start;
use balas_tests::certificates::Authority;
use balas_tests::http::{Response, connect, get, get_with};
use balas_tests::server::free_port;
use balas_tests::wait::{SOON, now, wait_until};
use std::net::TcpStream;
use transport::{MaybeTlsStream, TlsContext, TlsOptions};

/// `default:secret`
const DEFAULT: &str = "Authorization: Basic ZGVmYXVsdDpzZWNyZXQ=";
/// `default:wrong`
const WRONG: &str = "Authorization: Basic ZGVmYXVsdDp3cm9uZw==";
/// `app:secret`
const APP: &str = "Authorization: Basic YXBwOnNlY3JldA==";

#[test]
fn metrics_can_require_a_user_who_may_run_info() {
    let (server, port) =
        start(&["requirepass secret", "user app on >secret +get", "audit-log-file audit.log"]);
    let status = |path, headers: &[&str]| get_with(connect(port), path, headers).status;
    assert_eq!(
        [status("/metrics", &[]), status("/figures", &[]), status("/figures", &[DEFAULT])],
        [200, 401, 200]
    );

    let mut admin = server.client();
    admin.ok(&["AUTH", "secret"]);
    admin.ok(&["CONFIG", "SET", "http-metrics-login", "yes"]);
    assert!(get(port, "/metrics").head.contains("www-authenticate: basic"));
    let attempts = [DEFAULT, WRONG, APP, "Authorization: Basic !", "Authorization: Bearer x"];
    assert_eq!(attempts.map(|header| status("/metrics", &[header])), [200, 401, 403, 401, 401]);
    assert_eq!([status("/healthz", &[]), status("/readyz", &[])], [200, 200]);

    let denials = admin.call(&["ACL", "LOG"]);
    let objects: Vec<String> = denials.items().iter().map(|entry| entry.texts()[7].clone()).collect();
    assert_eq!(objects, ["info", "HTTP"]);
    wait_until("the audit log has both", SOON, || {
        let log = std::fs::read_to_string(server.dir.join("audit.log")).unwrap();
        log.contains(r#"["HTTP"],"result":"failed""#) && log.contains(r#"["INFO"],"result":"denied""#)
    });
    admin.ok(&["ACL", "SETUSER", "app", "+info"]);
    assert_eq!(status("/metrics", &[APP]), 200);
}

#[test]
fn wrong_passwords_count_together_with_those_of_auth() {
    let (server, port) = start(&["requirepass secret"]);
    (0..10).for_each(|_| assert!(server.call(&["AUTH", "wrong"]).is_error()));
    let began = now();
    assert_eq!(get_with(connect(port), "/figures", &[WRONG]).status, 401);
    assert!(began.elapsed().as_millis() >= 100, "the eleventh wrong password is answered late");
}

#[test]
fn without_a_login_loopback_answers_no_foreign_name() {
    let (server, port) = start(&[]);
    let statuses = |host| ["/metrics", "/figures"].map(|path| get_with(connect(port), path, &[host]).status);
    assert_eq!(["Host: 127.0.0.1:1", "Host: [::1]:1", "Host: LOCALHOST"].map(statuses), [[200, 200]; 3]);
    assert_eq!(["Host: site.example", "Host: localhost.example:1"].map(statuses), [[403, 403]; 2]);
    server.ok(&["CONFIG", "SET", "protected-mode", "no", "requirepass", "secret"]);
    assert_eq!(statuses("Host: site.example"), [403, 401]);
}

#[test]
fn protected_mode_refuses_other_addresses_than_loopback() {
    let own = balas_tests::ports::own_address();
    let (server, port) = start(&[]);
    let from_outside = |path| get_with(TcpStream::connect((own, port)).unwrap(), path, &[]);
    assert_eq!(["/healthz", "/metrics", "/"].map(|path| from_outside(path).status), [403; 3]);
    assert!(from_outside("/metrics").body.contains("protected mode"));
    server.ok(&["CONFIG", "SET", "requirepass", "secret"]);
    let by_name = get_with(TcpStream::connect((own, port)).unwrap(), "/metrics", &["Host: node-1:9121"]);
    assert_eq!(by_name.status, 200);
}

/// Sends GET with TLS, trusting `trusted`, with the certificate `node.crt` of `own` if there is one.
fn get_securely(port: u16, path: &str, trusted: &Authority, own: Option<&Authority>) -> Option<Response> {
    let file = |name| own.map(|own| own.dir.file(name)).unwrap_or_default();
    let (cert_file, key_file, ca_file) = (file("node.crt"), file("node.key"), trusted.dir.file("ca.crt"));
    let config = TlsContext::for_client(
        &TlsOptions { cert_file, key_file, ca_file, ..Default::default() },
        transport::ServerVerifyMode::Issuer,
    );
    Some(get_with(
        MaybeTlsStream::connect(connect(port), Some(&config.unwrap()), "localhost").ok()?,
        path,
        &[],
    ))
}

#[test]
fn with_tls_only_probes_need_no_certificate() {
    let (authority, other) = (Authority::new(), Authority::new());
    let directives = [authority.directives(), vec![format!("tls-port {}", free_port())]].concat();
    let (server, port) = start(&directives.iter().map(String::as_str).collect::<Vec<_>>());
    let status = |path, own| get_securely(port, path, &authority, own).map_or(0, |response| response.status);
    assert_eq!([get(port, "/readyz").status, get(port, "/metrics").status], [200, 400]);
    assert_eq!([status("/readyz", None), status("/metrics", None), status("/", None)], [200, 403, 403]);
    assert_eq!(
        [get(port, "/primary").status, status("/primary", None), status("/replica", None)],
        [200, 200, 503]
    );
    assert_eq!(status("/metrics", Some(&other)), 0);
    let metrics = get_securely(port, "/metrics", &authority, Some(&authority)).unwrap().metrics();
    assert!(metrics[r#"balas_certificate_expiry_timestamp_seconds{certificate="server"}"#] > 2e9);

    server.ok(&["CONFIG", "SET", "http-tls-auth-clients", "no"]);
    assert_eq!(status("/metrics", None), 200);

    let (certificate, key) = (other.dir.file("node.crt"), other.dir.file("node.key"));
    server.ok(&["CONFIG", "SET", "tls-cert-file", &certificate, "tls-key-file", &key]);
    assert_eq!(status("/metrics", None), 0, "the old certificate is still in use");
    assert_eq!(get_securely(port, "/metrics", &other, None).unwrap().status, 200);

    server.ok(&["CONFIG", "SET", "http-tls", "no"]);
    assert_eq!([get(port, "/metrics").status, get(port, "/figures").status], [200, 200]);

    // Now only certificates protect the node.
    let mut admin = server.client();
    admin.ok(&["CONFIG", "SET", "port", "0"]);
    assert_eq!(["/metrics", "/figures", "/"].map(|path| get(port, path).status), [200, 403, 403]);
    admin.ok(&["CONFIG", "SET", "requirepass", "secret"]);
    assert_eq!(get_with(connect(port), "/figures", &[DEFAULT]).status, 200);
}
