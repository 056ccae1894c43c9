//! Connections between both sides of this crate, with certificates made for the test.

use crate::certificate::{Certificate, CertificatePurpose};
use crate::chain::TrustStore;
use crate::context::{ClientAuth, TlsContext, TlsOptions};
use crate::error::TlsError;
use crate::session::{ReadOutcome, TlsSession};
use crate::stream::MaybeTlsStream;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::HandshakeKind;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A directory with `ca.crt`, `node.crt` and `node.key`, which is deleted at the end.
struct Files(PathBuf);

impl Files {
    fn create() -> Files {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name =
            format!("balas-transport-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let files = Files(std::env::temp_dir().join(name));
        fs::create_dir(&files.0).expect("a new folder");
        let ca_key = KeyPair::generate().expect("a key");
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, files.path("ca.crt"));
        files.write("ca.crt", &ca.self_signed(&ca_key).expect("a certificate").pem());
        let key = KeyPair::generate().expect("a key");
        let mut node = CertificateParams::default();
        node.distinguished_name.push(DnType::CommonName, "node");
        let node = node.signed_by(&key, &Issuer::new(ca, ca_key)).expect("a certificate");
        files.write("node.crt", &node.pem());
        files.write("node.key", &key.serialize_pem());
        files
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.join(name), text).expect("the folder exists");
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    fn options(&self) -> TlsOptions {
        TlsOptions {
            cert_file: self.path("node.crt"),
            key_file: self.path("node.key"),
            ca_file: self.path("ca.crt"),
            resumes_sessions: true,
            session_timeout_seconds: 300,
            ..Default::default()
        }
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let client = TcpStream::connect(listener.local_addr().expect("it is bound")).expect("it listens");
    (client, listener.accept().expect("a connection").0)
}

/// A socket that accepts and returns only a few bytes at once.
struct Slow(TcpStream, fastrand::Rng);

impl Slow {
    /// Half of all calls fail with `WouldBlock`.
    fn blocks(&mut self) -> bool {
        self.1.bool()
    }
}

impl Read for Slow {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let most = buf.len().min(1000);
        if self.blocks() { Err(ErrorKind::WouldBlock.into()) } else { self.0.read(&mut buf[..most]) }
    }
}

impl Write for Slow {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let most = buf.len().min(700);
        if self.blocks() { Err(ErrorKind::WouldBlock.into()) } else { self.0.write(&buf[..most]) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Accepts a connection on a non-blocking socket that is slow, and sends back what it receives.
fn echo(context: &TlsContext, socket: TcpStream) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    let mut socket = Slow(socket, fastrand::Rng::with_seed(1));
    let mut session = TlsSession::server(&context.server)?;
    while !session.handshake(&mut socket)? {}
    let mut buf = vec![0; 5000];
    loop {
        match session.read(&mut socket, &mut buf) {
            Ok(ReadOutcome { bytes: 0, .. }) => {
                session.close(&mut socket);
                return Ok(());
            }
            Ok(received) => {
                let mut data = &buf[..received.bytes];
                while !data.is_empty() {
                    match session.write(&mut socket, data) {
                        Ok(written) => data = &data[written..],
                        Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => session.flush(&mut socket)?,
            Err(error) => return Err(error),
        }
    }
}

#[test]
fn data_arrives_unchanged_in_both_directions() {
    let files = Files::create();
    for protocols in ["TLSv1.2", "TLSv1.3"] {
        let options = TlsOptions { protocols: protocols.to_owned(), ..files.options() };
        let context = Arc::new(TlsContext::load(&options, true).expect("valid files"));
        assert!(context.server_certificate.is_some());
        let (client, server) = sockets();
        let serving = std::thread::spawn({
            let context = context.clone();
            move || echo(&context, server)
        });
        let mut client =
            MaybeTlsStream::connect(client, Some(&context.client), "127.0.0.1").expect("a handshake");
        for len in [1, 100, 16_384, 300_000] {
            let data: Vec<u8> = (0..len).map(|at: usize| (at * 7 + len) as u8).collect();
            let mut received = vec![0; len];
            for (piece, echo) in data.chunks(50_000).zip(received.chunks_mut(50_000)) {
                client.write_all(piece).expect("the server reads");
                client.flush().expect("the server reads");
                client.read_exact(echo).expect("the server answers");
            }
            assert!(received == data, "{protocols}: {len} bytes differ");
        }
        let (mut socket, session) = client.into_parts();
        session.expect("it is encrypted").close(&mut socket);
        serving.join().expect("no panic").expect("the stream ended in order");
    }
}

#[test]
fn the_second_connection_resumes_the_session_of_the_first() {
    let files = Files::create();
    for (protocols, resumes_sessions) in [("TLSv1.2", true), ("TLSv1.3", true), ("TLSv1.3", false)] {
        let options = TlsOptions { protocols: protocols.to_owned(), resumes_sessions, ..files.options() };
        let context = Arc::new(TlsContext::load(&options, true).expect("valid files"));
        let mut config = (*context.client).clone();
        config.resumption = rustls::client::Resumption::default();
        let config = Arc::new(config);
        let kinds = [0, 1].map(|_| {
            let ((client, server), context) = (sockets(), context.clone());
            let serving = std::thread::spawn(move || echo(&context, server));
            let mut client =
                MaybeTlsStream::connect(client, Some(&config), "localhost").expect("a handshake");
            // The ticket comes after the handshake.
            client.write_all(b"x").and_then(|()| client.read_exact(&mut [0])).expect("an echo");
            let (mut socket, mut session) = client.into_parts();
            let session = session.as_mut().expect("it is encrypted");
            session.close(&mut socket);
            serving.join().expect("no panic").expect("the stream ended in order");
            session.common().handshake_kind()
        });
        let second = if resumes_sessions { HandshakeKind::Resumed } else { HandshakeKind::Full };
        assert_eq!(kinds, [Some(HandshakeKind::Full), Some(second)], "{protocols}");
    }
}

#[test]
fn clients_without_a_certificate_are_refused_if_one_is_required() {
    let files = Files::create();
    for (client_auth, is_accepted) in
        [(ClientAuth::Required, false), (ClientAuth::Optional, true), (ClientAuth::No, true)]
    {
        let options = TlsOptions { client_auth, ..files.options() };
        let context = Arc::new(TlsContext::load(&options, false).expect("valid files"));
        let anonymous = TlsOptions { ca_file: files.path("ca.crt"), ..Default::default() };
        let anonymous =
            TlsContext::for_client(&anonymous, crate::ServerVerifyMode::Issuer).expect("a valid file");
        let (client, server) = sockets();
        let serving = std::thread::spawn(move || echo(&context, server));
        let answer = MaybeTlsStream::connect(client, Some(&anonymous), "127.0.0.1").and_then(|mut client| {
            client.write_all(b"x")?;
            client.read_exact(&mut [0])
        });
        assert_eq!(answer.is_ok(), is_accepted, "{client_auth:?}: {answer:?}");
        assert_eq!(serving.join().expect("no panic").is_ok(), is_accepted);
    }
}

#[test]
fn a_server_of_another_authority_is_refused() {
    let (ours, theirs) = (Files::create(), Files::create());
    let context = Arc::new(TlsContext::load(&theirs.options(), true).expect("valid files"));
    let trusting = TlsContext::load(&ours.options(), true).expect("valid files");
    let (client, server) = sockets();
    let serving = std::thread::spawn(move || echo(&context, server));
    let error = MaybeTlsStream::connect(client, Some(&trusting.client), "127.0.0.1")
        .err()
        .expect("an unknown issuer");
    assert!(error.to_string().contains("its issuer is not in tls-ca-cert-file"), "{error}");
    serving.join().expect("no panic").expect_err("the client has refused the certificate");
}

#[test]
fn a_client_that_checks_nothing_accepts_every_server() {
    let files = Files::create();
    for (check, is_insecure) in
        [(crate::ServerVerifyMode::Issuer, false), (crate::ServerVerifyMode::Nothing, true)]
    {
        // The certificates of the system have not signed this one.
        let config = match TlsContext::for_client(&TlsOptions::default(), check) {
            Err(TlsError::Missing("tls-ca-cert-file")) if !is_insecure => continue,
            config => config.expect("no files are needed"),
        };
        let options = TlsOptions { client_auth: ClientAuth::No, ..files.options() };
        let context = Arc::new(TlsContext::load(&options, true).expect("valid files"));
        let (client, server) = sockets();
        let serving = std::thread::spawn(move || echo(&context, server));
        assert_eq!(MaybeTlsStream::connect(client, Some(&config), "localhost").is_ok(), is_insecure);
        let _ = serving.join().expect("no panic");
    }
}

/// A socket that delivers a recorded stream in pieces, and ignores what is written.
struct Recorded<'a> {
    stream: &'a [u8],
    random: fastrand::Rng,
}

impl Read for Recorded<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = self.random.usize(1..2000).min(self.stream.len()).min(buf.len());
        buf[..len].copy_from_slice(&self.stream[..len]);
        self.stream = &self.stream[len..];
        Ok(len)
    }
}

impl Write for Recorded<'_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Collects what a client writes, and never answers.
struct Recorder(Vec<u8>);

impl Read for Recorder {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}

impl Write for Recorder {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.0.extend_from_slice(buf);
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn damaged_handshakes_end_with_an_error() {
    let files = Files::create();
    let context = TlsContext::load(&files.options(), true).expect("valid files");
    let mut recorder = Recorder(Vec::new());
    let mut client = TlsSession::client(&context.client, "localhost").expect("a session");
    assert!(!client.handshake(&mut recorder).expect("it has begun"));
    for seed in 0..3000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut stream = recorder.0.clone();
        for _ in 0..random.usize(0..4) {
            let at = random.usize(..stream.len());
            stream[at] = random.u8(..);
        }
        for _ in 0..random.usize(0..3) {
            // Another record: an alert, a handshake message, data, or none that exists.
            let payload: Vec<u8> = (0..random.usize(0..50)).map(|_| random.u8(..)).collect();
            let kind = *random.choice(&[20, 21, 22, 23, 99]).expect("some kinds");
            let mut record = vec![kind, 3, 3, 0, payload.len() as u8];
            record.extend(payload);
            let at = if random.bool() { stream.len() } else { 0 };
            stream.splice(at..at, record);
        }
        let mut socket = Recorded { stream: &stream, random };
        let mut server = TlsSession::server(&context.server).expect("a session");
        assert!(server.handshake(&mut socket).is_err(), "seed {seed}: the client has never answered");
        server.close(&mut socket);
    }
}

#[test]
fn damaged_certificates_are_refused() {
    let files = Files::create();
    let read = |name| crate::files::certificates("tls-cert-file", &files.path(name)).expect("a valid file");
    let (trusted, node) =
        (TrustStore { certificates: read("ca.crt"), strength: 0 }, read("node.crt").remove(0));
    let verify =
        |peer: &Certificate| trusted.verify(peer, &[], CertificatePurpose::Client, *node.validity.start());
    assert_eq!(verify(&node), Ok(()));
    for (at, bit) in (0..node.der.len()).flat_map(|at| [(at, 1), (at, 0x10), (at, 0x80)]) {
        let mut der = node.der.to_vec();
        der[at] ^= bit;
        assert!(Certificate::parse(&der).is_none_or(|peer| verify(&peer).is_err()), "{bit} at {at}");
    }
}

#[test]
fn a_replaced_file_is_noticed_although_it_has_the_same_time() {
    let (files, other) = (Files::create(), Files::create());
    let (path, before) = (files.path("node.key"), files.options().file_stamps());
    let modified = fs::metadata(&path).and_then(|file| file.modified()).expect("a time");
    fs::rename(other.path("node.key"), &path).expect("the same file system");
    fs::File::open(&path).and_then(|file| file.set_modified(modified)).expect("our file");
    assert_ne!(files.options().file_stamps(), before);
}

#[test]
fn errors_name_the_directive() {
    let (files, other) = (Files::create(), Files::create());
    let reason = |options: TlsOptions| match TlsContext::load(&options, true) {
        Ok(_) => panic!("{options:?} is accepted"),
        Err(error) => error.to_string(),
    };
    let base = files.options();
    assert!(matches!(
        TlsContext::load(&TlsOptions::default(), true),
        Err(TlsError::Missing("tls-cert-file"))
    ));
    assert!(reason(TlsOptions { key_file: other.path("node.key"), ..base.clone() }).contains("tls-key-file"));
    assert!(reason(TlsOptions { ca_file: files.path("none"), ..base.clone() }).contains("tls-ca-cert-file"));
    assert!(reason(TlsOptions { ca_file: String::new(), ..base.clone() }).contains("tls-ca-cert-file or"));
    assert!(reason(TlsOptions { ciphers: "AES128-SHA".into(), ..base.clone() }).contains("tls-ciphers"));
    assert!(reason(TlsOptions { protocols: "TLSv1".into(), ..base }).contains("tls-protocols"));
}

#[test]
fn a_serial_number_is_shown_without_the_sign_byte_of_der() {
    let mut params = CertificateParams::default();
    params.serial_number = Some(vec![0x82, 0x6f].into());
    let certificate = params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
    assert_eq!(crate::CertificateSummary::of(certificate.der()).expect("it is valid").serial, "826F");
}
