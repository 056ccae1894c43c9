//! Unusual certificates and keys, made by the program `openssl`. A stock server shows what OpenSSL does with them.

use balas_tests::dir::TempDir;
use balas_tests::missing::tool;
use balas_tests::server::{BOTH, Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::process::Output;

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P384: &str = "ec -pkeyopt ec_paramgen_curve:P-384";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
const CA: &str = "basicConstraints=critical,CA:TRUE";
const NO_CA: &str = "basicConstraints=CA:FALSE";

/// A directory with the root `ca`, the certificate `node` of it, and whatever a test adds.
struct Pki(TempDir);

impl Pki {
    fn new() -> Pki {
        let pki = Pki(TempDir::new());
        fs::write(pki.0.join("commands"), "PING\r\nQUIT\r\n").expect("a file");
        pki.issue("ca", "ca", CA);
        pki.issue("node", "ca", NO_CA);
        pki
    }

    fn run(&self, line: &str) -> Output {
        let input = fs::File::open(self.0.join("commands")).expect("a file");
        let mut openssl = tool("openssl");
        openssl.args(line.split_ascii_whitespace()).current_dir(&self.0).stdin(input);
        openssl.output().expect("openssl is installed")
    }

    fn openssl(&self, line: &str) {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Creates `NAME.key`, `NAME.crt`, and `NAME.chain` with the certificates up to the root. Without extensions, the
    /// certificate has version 1.
    fn issue(&self, name: &str, issuer: &str, extensions: &str) {
        self.issue_with(name, issuer, extensions, P256, "");
    }

    fn issue_with(&self, name: &str, issuer: &str, extensions: &str, key: &str, options: &str) {
        self.openssl(&format!("req -new -newkey {key} -nodes -keyout {name}.key -subj /CN={name} -out csr"));
        let mut line = format!("x509 -req -in csr -days 90 -out {name}.crt {options} ");
        line += &match name == issuer {
            true => format!("-signkey {name}.key"),
            false => format!("-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial"),
        };
        if !extensions.is_empty() {
            fs::write(self.0.join("extensions"), extensions).expect("a file");
            line += " -extfile extensions";
        }
        self.openssl(&line);
        let (own, above) = (format!("{name}.crt"), format!("{issuer}.chain"));
        self.join(&format!("{name}.chain"), &[&own, &above][..if name == issuer { 1 } else { 2 }]);
    }

    fn join(&self, target: &str, names: &[impl AsRef<str>]) {
        let files = names.iter().flat_map(|name| fs::read(self.0.join(name.as_ref())).expect("a file"));
        fs::write(self.0.join(target), files.collect::<Vec<u8>>()).expect("a file");
    }

    /// Starts a server with `node.crt` and `ca.crt`. Returns it with its port for TLS.
    fn serve(&self, kind: Kind, directives: &[&str]) -> (Server, u16) {
        let port = free_port();
        let files =
            [("tls-cert-file", "node.crt"), ("tls-key-file", "node.key"), ("tls-ca-cert-file", "ca.crt")];
        let mut lines = files.map(|(directive, file)| format!("{directive} {}", self.0.file(file))).to_vec();
        lines.extend([format!("tls-port {port}"), "loglevel verbose".to_owned()]);
        let lines: Vec<&str> = lines.iter().map(String::as_str).chain(directives.iter().copied()).collect();
        (Server::start(kind, &lines), port)
    }

    /// Returns the reply to CONFIG SET with these files.
    fn set(&self, server: &Server, files: &[(&str, &str)]) -> String {
        let mut words = vec!["CONFIG".to_owned(), "SET".to_owned()];
        words.extend(files.iter().flat_map(|(directive, file)| [(*directive).to_owned(), self.0.file(file)]));
        server.ask(&words)
    }

    /// Whether the owner of a certificate gets an answer, from a server whose certificate leads to `ca.crt`.
    fn is_served(&self, port: u16, name: &str, options: &str) -> bool {
        let output = self.run(&format!(
            "s_client -quiet -connect 127.0.0.1:{port} -cert {name}.crt -key {name}.key -cert_chain {name}.chain \
             -CAfile ca.crt -verify_return_error -cipher DEFAULT@SECLEVEL=0 {options}"
        ));
        // A test that fails shows this.
        eprintln!("{name} {options}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout.starts_with(b"+PONG")
    }

    /// Asserts that all servers serve the owner of `client.crt`, or that all refuse it and Balas logs this reason.
    fn assert_verdict(&self, servers: &[(Server, u16)], what: &str, reason: Option<&str>) {
        for (server, port) in servers {
            let (what, before) = (format!("{:?}: {what}", server.kind), server.log().len());
            let is_served = self.is_served(*port, "client", "");
            assert_eq!(is_served, reason.is_none(), "{what}: {}", &server.log()[before..]);
            if let (Kind::Balas, Some(reason)) = (server.kind, reason) {
                wait_until(&format!("{what}: {reason}"), SOON, || server.log()[before..].contains(reason));
            }
        }
    }
}

#[test]
fn clients_are_accepted_and_refused_as_by_openssl() {
    let pki = Pki::new();
    let (servers_only, no_signing) =
        (format!("{CA}\nextendedKeyUsage=serverAuth"), format!("{CA}\nkeyUsage=cRLSign"));
    let constrained = format!(
        "{CA}\nnameConstraints=critical,permitted;URI:example.com,permitted;DNS:example.com,\
         excluded;IP:10.0.0.0/255.0.0.0,permitted;otherName:1.2.3.4;UTF8:a,permitted;email:example.com"
    );
    // The name, the issuer, whether the server trusts it, the extensions, the key, and options for the signature.
    let authorities = [
        ("expired-root", "expired-root", true, CA, P256, "-days -1"),
        ("v1-root", "v1-root", true, "", P256, ""),
        ("usage-root", "usage-root", true, "keyUsage=keyCertSign", P256, ""),
        ("pinned", "pinned", true, NO_CA, P256, ""),
        ("server-root", "server-root", true, &servers_only, P256, ""),
        ("p384-root", "p384-root", true, CA, P384, ""),
        ("p521-root", "p521-root", true, CA, P521, ""),
        ("rsa-root", "rsa-root", true, CA, "rsa:2048", "-sha1"),
        ("stranger", "stranger", false, CA, P256, ""),
        ("rootless", "stranger", true, CA, P256, ""),
        ("trusted-expired", "ca", true, CA, P256, "-days -1"),
        ("sent", "ca", false, "basicConstraints=CA:TRUE,pathlen:0", P256, ""),
        ("too-deep", "sent", false, CA, P256, ""),
        ("sent-v1", "ca", false, "", P256, ""),
        ("no-signing", "ca", false, &no_signing, P256, ""),
        ("constrained", "ca", false, &constrained, P256, ""),
    ];
    let mut trusted = vec!["ca.crt".to_owned(), "rejected.pem".to_owned()];
    for (name, issuer, is_trusted, extensions, key, options) in authorities {
        pki.issue_with(name, issuer, extensions, key, options);
        trusted.extend(is_trusted.then(|| format!("{name}.crt")));
    }
    pki.issue("rejected", "rejected", CA);
    pki.openssl("x509 -in rejected.crt -trustout -addreject clientAuth -out rejected.pem");
    pki.join("trusted", &trusted);
    let long_salt = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max";
    // The issuer, the extensions, the key, options for the signature, and the reason in the log.
    let clients = [
        ("v1-root", "", P256, "", None),
        ("usage-root", NO_CA, P256, "", None),
        ("sent", "", P256, "", None),
        ("sent", CA, P256, "", None),
        ("ca", NO_CA, P521, "-sha512", None),
        ("ca", "certificatePolicies=critical,1.2.3.4", "ed25519", "", None),
        ("p384-root", NO_CA, P384, "-sha512", None),
        ("p521-root", NO_CA, P256, "", None),
        ("rsa-root", NO_CA, "rsa-pss", long_salt, None),
        (
            "constrained",
            "subjectAltName=URI:spiffe://example.com/a,DNS:a.example.com,IP:11.0.0.1",
            P256,
            "",
            None,
        ),
        ("constrained", "subjectAltName=URI:spiffe://other.com/a", P256, "", Some("name constraints")),
        ("constrained", "subjectAltName=IP:10.0.0.1", P256, "", Some("name constraints")),
        ("constrained", "subjectAltName=otherName:1.2.3.5;UTF8:b", P256, "", None),
        ("constrained", "subjectAltName=otherName:1.2.3.4;UTF8:b", P256, "", Some("name constraints")),
        ("constrained", "subjectAltName=otherName:1.3.6.1.5.5.7.8.9;UTF8:ä@example.com", P256, "", None),
        (
            "constrained",
            "subjectAltName=otherName:1.3.6.1.5.5.7.8.9;UTF8:ä@a.com",
            P256,
            "",
            Some("name constraints"),
        ),
        ("constrained", NO_CA, P256, "-subj /CN=other.com", Some("name constraints")),
        ("ca", NO_CA, P256, "-days -1", Some("certificate has expired")),
        ("expired-root", NO_CA, P256, "", Some("'expired-root' has expired")),
        ("trusted-expired", NO_CA, P256, "", Some("'trusted-expired' has expired")),
        ("stranger", NO_CA, P256, "", Some("its issuer is not in tls-ca-cert-file")),
        ("rootless", NO_CA, P256, "", Some("'rootless' is not a root")),
        ("pinned", NO_CA, P256, "", Some("is not a certificate authority")),
        ("node", NO_CA, P256, "", Some("is not a certificate authority")),
        ("sent-v1", NO_CA, P256, "", Some("is not a certificate authority")),
        ("no-signing", NO_CA, P256, "", Some("is not a certificate authority")),
        ("too-deep", NO_CA, P256, "", Some("path length")),
        ("server-root", NO_CA, P256, "", Some("'server-root' may not be used for TLS clients")),
        ("rejected", NO_CA, P256, "", Some("'rejected' may not be used for TLS clients")),
        ("ca", &servers_only, P256, "", Some("may not be used for TLS clients")),
        ("ca", "extendedKeyUsage=anyExtendedKeyUsage", P256, "", Some("may not be used for TLS clients")),
        ("ca", "nsCertType=server", P256, "", Some("may not be used for TLS clients")),
        ("ca", "keyUsage=keyEncipherment", P256, "", Some("may not be used for TLS clients")),
        ("ca", "1.2.3.4=critical,ASN1:NULL", P256, "", Some("critical extension 1.2.3.4")),
        ("ca", NO_CA, P256, "-sha1", Some("signatures with SHA-1 are not supported")),
        ("ca", NO_CA, "rsa:1024", "", Some("RSA keys of 1024 bits are not supported")),
    ];
    let trusting = format!("tls-ca-cert-file {}", pki.0.file("trusted"));
    let servers = BOTH.map(|kind| pki.serve(kind, &[&trusting, "tls-ciphers DEFAULT@SECLEVEL=2"]));
    for (issuer, extensions, key, options, reason) in clients {
        pki.issue_with("client", issuer, extensions, key, options);
        pki.assert_verdict(&servers, &format!("{issuer} {extensions} {options}"), reason);
    }
    assert!(servers.iter().all(|(_, port)| pki.is_served(*port, "pinned", "-tls1_2")));
}

#[test]
fn extensions_are_accepted_and_refused_as_by_openssl() {
    let pki = Pki::new();
    let authorities = [
        ("bad-points", "ca", "crlDistributionPoints=DER:0500".to_owned()),
        // DNS:a, with a maximum.
        ("bounded", "ca", "nameConstraints=DER:300aa0083006820161810101".to_owned()),
    ];
    for (name, issuer, extensions) in authorities {
        pki.issue(name, issuer, &format!("{CA}\n{extensions}"));
    }
    let damaged = Some("damaged or repeated");
    // The issuer, the extensions, and the reason in the log.
    let clients = [
        ("ca", "subjectKeyIdentifier=critical,hash", Some("as critical")),
        ("ca", "authorityKeyIdentifier=critical,keyid", Some("as critical")),
        ("ca", "authorityKeyIdentifier=DER:30020500", damaged),
        ("ca", "proxyCertInfo=DER:300c300a06082b06010505071501", Some("proxy certificate")),
        ("ca", "subjectAltName=DER:3003890161", damaged),
        ("ca", "subjectAltName=DER:3005a00306012a", damaged),
        ("ca", "subjectAltName=DER:30038201ff", None),
        ("ca", "subjectAltName=DER:3007a505a1030b0161", damaged),
        // The padding bits are set.
        ("ca", "keyUsage=DER:03020788\nnsCertType=DER:03020781", None),
        ("ca", "keyUsage=DER:03020708", Some("may not be used")),
        ("ca", "issuerAltName=DER:0500\ncertificatePolicies=DER:0500", None),
        ("ca", "crlDistributionPoints=critical,URI:http://example.com/a.crl", None),
        // A name that is relative to the issuer.
        ("ca", "crlDistributionPoints=DER:3010300ea00ca10a300806035504030c0161", None),
        ("ca", "crlDistributionPoints=DER:0500", damaged),
        ("ca", "crlDistributionPoints=DER:30023000", damaged),
        ("bad-points", NO_CA, damaged),
        ("bounded", "subjectAltName=DNS:a", Some("name constraints")),
        ("ca", "sbgp-ipAddrBlock=critical,IPv4:10.0.0.0/8", Some("1.3.6.1.5.5.7.1.7")),
        ("ca", "sbgp-ipAddrBlock=IPv4:inherit", None),
    ];
    let servers = BOTH.map(|kind| pki.serve(kind, &[]));
    for (issuer, extensions, reason) in clients {
        pki.issue("client", issuer, extensions);
        pki.assert_verdict(&servers, &format!("{issuer} {extensions}"), reason);
    }
}

#[test]
fn config_set_reads_files_again_whose_names_stay_the_same() {
    let pki = Pki::new();
    for kind in [Kind::Stock, Kind::Balas] {
        let (server, port) = pki.serve(kind, &[]);
        pki.join("renewed.crt", &["node.crt"]);
        let set = || pki.set(&server, &[("tls-cert-file", "renewed.crt")]);
        assert_eq!(set(), "OK");
        pki.join("renewed.crt", &["node.key"]);
        assert!(set().contains("Unable to update TLS configuration"), "{kind:?}");
        assert!(pki.is_served(port, "node", "-tls1_3"), "{kind:?}");
    }
}

#[test]
fn unusual_keys_and_files_can_be_used() {
    let pki = Pki::new();
    let (server, port) = pki.serve(Kind::Balas, &["tls-key-file-pass secret"]);
    let assert_usable = |certificate: &str, key: &str, what: &str| {
        assert_eq!(
            pki.set(&server, &[("tls-cert-file", certificate), ("tls-key-file", key)]),
            "OK",
            "{what}"
        );
        assert!(pki.is_served(port, "node", "-tls1_3") && pki.is_served(port, "node", "-tls1_2"), "{what}");
    };
    for (name, key) in [("p521", P521), ("rsa", "rsa:2176"), ("other", P384)] {
        pki.issue_with(name, "ca", NO_CA, key, "");
        assert_usable(&format!("{name}.crt"), &format!("{name}.key"), key);
    }
    pki.issue_with("pss", "ca", NO_CA, "rsa-pss", "");
    assert_eq!(pki.set(&server, &[("tls-cert-file", "pss.crt"), ("tls-key-file", "pss.key")]), "OK");
    assert!(pki.is_served(port, "node", "-tls1_3") && !pki.is_served(port, "node", "-tls1_2"));
    pki.openssl("ec -in other.key -no_public -out short.key");
    assert_usable("other.crt", "short.key", "no public part");
    for conversion in [
        "pkcs8 -topk8 -v2 des3 -v2prf hmacWithSHA1",
        "pkcs8 -topk8 -v1 PBE-SHA1-3DES",
        "ec -aes256",
        "ec -des3",
    ] {
        pki.openssl(&format!("{conversion} -in node.key -passout pass:secret -out encrypted.key"));
        pki.join("both.pem", &["encrypted.key", "node.crt"]);
        assert_usable("both.pem", "both.pem", conversion);
        assert!(server.ask(&["CONFIG", "SET", "tls-key-file-pass", "wrong"]).starts_with("-ERR"));
    }
    assert_eq!(server.log().matches("the password is wrong or missing").count(), 4);

    pki.issue_with("other", "ca", NO_CA, "ed448", "");
    assert!(
        pki.set(&server, &[("tls-cert-file", "other.crt"), ("tls-key-file", "other.key")])
            .starts_with("-ERR")
    );
    assert!(server.log().contains("Ed448 keys are not supported"));

    // The client knows only the root.
    pki.issue("between", "ca", CA);
    pki.issue("other", "between", NO_CA);
    fs::create_dir(pki.0.join("folder")).expect("a folder");
    std::os::unix::fs::symlink("removed", pki.0.join("folder/12345678.0")).expect("a link");
    assert_eq!(
        pki.set(&server, &[("tls-ca-cert-file", "between.chain"), ("tls-ca-cert-dir", "folder")]),
        "OK"
    );
    assert_usable("other.crt", "other.key", "an issuer in tls-ca-cert-file");
    assert!(server.log().contains("WARNING: Failed to load tls-ca-cert-dir"));
}

/// Such a master refuses resumed sessions, and needs the curve of its certificate among the groups of the client.
#[test]
fn a_replica_connects_again_to_a_stock_master_with_tls_1_2() {
    for key in [P384, P521] {
        let pki = Pki::new();
        pki.issue_with("node", "ca", NO_CA, key, "");
        let directives = ["tls-protocols TLSv1.2", "tls-session-caching no", "repl-diskless-sync-delay 0"];
        let (master, port) = pki.serve(Kind::Stock, &directives);
        let (replica, _) =
            pki.serve(Kind::Balas, &["tls-replication yes", &format!("replicaof 127.0.0.1 {port}")]);
        wait_until("the link is up", SOON, || replica.info("master_link_status") == "up");
        master.call(&["CLIENT", "KILL", "TYPE", "replica"]);
        wait_until("the replica is back", SOON, || master.info("sync_partial_ok") == "1");
        assert!(!master.log().contains("session id context"));
    }
}

#[test]
fn a_connection_that_the_server_closes_ends_in_order() {
    let pki = Pki::new();
    let (server, port) = pki.serve(Kind::Balas, &[]);
    fs::write(pki.0.join("commands"), "CLIENT SETNAME idle\r\n").expect("a file");
    let line = format!("s_client -ign_eof -msg -connect 127.0.0.1:{port} -cert node.crt -key node.key");
    std::thread::scope(|scope| {
        let client = scope.spawn(|| pki.run(&line));
        wait_until("the client is there", SOON, || server.ask(&["CLIENT", "LIST"]).contains("name=idle"));
        server.call(&["CLIENT", "KILL", "TYPE", "normal"]);
        let output = String::from_utf8_lossy(&client.join().expect("no panic").stdout).into_owned();
        assert!(
            output.lines().any(|line| line.starts_with("<<<") && line.ends_with("close_notify")),
            "{output}"
        );
    });
}

#[test]
fn the_acceptor_leaves_the_signatures_to_other_threads() {
    balas_tests::missing::needs_linux("/proc");
    let pki = Pki::new();
    // Keys of this size are slow.
    pki.issue_with("node", "ca", NO_CA, "rsa:2176", "");
    let (server, port) = pki.serve(Kind::Balas, &[]);
    let cpu_time_ns = |name: &str| -> u64 {
        let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("the threads");
        let of_thread = |thread: fs::DirEntry| {
            let read = |file| fs::read_to_string(thread.path().join(file)).ok();
            read("comm").filter(|comm| comm.trim() == name)?;
            read("schedstat")?.split(' ').next()?.parse::<u64>().ok()
        };
        threads.flatten().filter_map(of_thread).sum()
    };
    let before = cpu_time_ns("acceptor");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert!(pki.is_served(port, "node", "")));
        }
    });
    let (accepting, computing) = (cpu_time_ns("acceptor") - before, cpu_time_ns("handshake"));
    assert!(accepting < computing, "{accepting} ns in the acceptor, {computing} ns in the pool");
}

#[test]
fn handshakes_count_for_the_limit_of_their_address() {
    let pki = Pki::new();
    let (server, port) = pki.serve(Kind::Balas, &["maxclients-per-address 3"]);
    let mut admin = server.accepted_client();
    wait_until("only one client is left", SOON, || {
        admin.call(&["INFO", "clients"]).to_string().contains("connected_clients:1\r")
    });
    let connect = || TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    let (silent, mut refused) = ([connect(), connect()], connect());
    refused.set_read_timeout(Some(std::time::Duration::from_secs(8))).expect("a valid time");
    assert_eq!(refused.read(&mut [0]).expect("it is closed before its handshake times out"), 0);
    drop(silent);
    wait_until("there is room again", SOON, || pki.is_served(port, "node", ""));
}
