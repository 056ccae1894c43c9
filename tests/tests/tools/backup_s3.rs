//! Backups in S3. The store and the metadata service of each command are on loopback.

use super::backup::{Tool, fill_cluster, formed};
use super::mock_store::{object_lock, response, run, serve, tool};
use balas_tests::certificates::Authority;
use balas_tests::dataset::{assert_same, cluster_dataset};
use balas_tests::dir::TempDir;
use balas_tests::operate::wait_for;
use balas_tests::output::assert_output;
use balas_tests::process::Process;
use balas_tests::server::{Kind, Server, free_port, free_ports, peers};
use balas_tests::wait::{SOON, wait_until};
use balas_tests::{http, missing};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::mpsc;

/// Returns no bytes if nothing listens.
fn forward(port: u16, head: &str, body: &[u8]) -> Vec<u8> {
    let mut reply = Vec::new();
    let _ = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.write_all(&[head.as_bytes(), b"\r\nconnection: close\r\n\r\n", body].concat())?;
        stream.read_to_end(&mut reply)
    });
    reply
}

/// SeaweedFS with the bucket `backups`. `tests/s3-server` describes its ports.
struct Store {
    process: Process,
    port: u16,
    tls_port: u16,
    authority: Authority,
    dir: TempDir,
}

impl Store {
    fn start() -> Store {
        if missing::find(&peers().join("seaweedfs/bin/weed")).is_none() {
            missing::skip("SeaweedFS");
        }
        let (dir, port, tls_port, authority) = (TempDir::new(), free_ports(8), free_port(), Authority::new());
        authority.issue_for("store", &["127.0.0.1"]);
        let mut server = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/s3-server"));
        server.env("BALAS_PEERS", peers().canonicalize().unwrap()).current_dir(&dir).args([
            port.to_string(),
            format!("-s3.port.https={tls_port}"),
            format!("-s3.cert.file={}", authority.dir.file("store.crt")),
            format!("-s3.key.file={}", authority.dir.file("store.key")),
        ]);
        let process = Process::with_log(&mut server, &dir.join("log")).unwrap();
        let mut store = Store { process, port, tls_port, authority, dir };
        // Its parts find each other with growing pauses.
        wait_until("the bucket exists", 10 * SOON, || {
            assert!(store.process.status().is_none(), "{:?}", std::fs::read_to_string(store.dir.join("log")));
            store.file("PUT", "ready", "yes") == 201
        });
        wait_until("S3 answers", 10 * SOON, || store.run("backup --list s3://backups").0 == Some(0));
        store
    }

    /// Returns the status of a request for a file of the bucket.
    fn file(&self, method: &str, key: &str, body: &str) -> u16 {
        let head = format!(
            "{method} /buckets/backups/{key} HTTP/1.1\r\nhost: store\r\ncontent-length: {}",
            body.len()
        );
        http::Response::read(&forward(self.port + 1, &head, body.as_bytes())[..]).status
    }

    fn run(&self, line: &str) -> (Option<i32>, String) {
        run(&mut tool(self.port, line))
    }

    /// Returns the port of a proxy that spoils the first reply to each kind of request, after the store has carried it out.
    fn unreliable(&self) -> u16 {
        let (port, mut seen) = (self.port, BTreeSet::new());
        serve(move |head, body| {
            let mut reply = forward(port, head, body);
            let kind = ["uploadId", "manifest.json", "range:"].map(|word| head.contains(word));
            if seen.insert((head[..4].to_owned(), kind)) {
                if !head.starts_with("GET") {
                    return response(503, "");
                }
                reply.truncate(reply.len() - 10);
            }
            reply
        })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        for (name, port) in ["s3", "filer", "master", "volume"].into_iter().zip(self.port + 4..) {
            let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{name}-grpc-{port}.sock"));
        }
    }
}

#[test]
fn a_cluster_goes_through_an_unreliable_store_into_other_shards() {
    let (store, source, target) = (Store::start(), formed(Kind::Balas, 3), formed(Kind::Balas, 2));
    // Its file needs two parts.
    let owner = &source.nodes[source.owner_of("large")];
    owner.ok(&["CONFIG", "SET", "rdbcompression", "no"]);
    owner.ok(&["SET", "large", &"0123456789a".repeat(500_000)]);
    let (expected, from, to) =
        (fill_cluster(&source, 12), source.nodes[0].address(), target.nodes[0].address());
    let line = format!("backup {from} s3://backups/ü+%20/a --max-pause 10000");
    assert_output(run(&mut tool(store.unreliable(), &line)), 0, "The snapshot is consistent across shards");
    assert_output(store.run(&line), 1, "already has manifest.json");
    let line = format!("restore s3://backups/ü+%20/a/ {to}");
    assert_output(run(&mut tool(store.unreliable(), &line)), 0, "The restore is complete");
    assert_same("the restored cluster", &expected, &cluster_dataset(&target));

    let mut list = tool(store.port, "backup --list --json s3://backups/ü+%20");
    list.env("AWS_ENDPOINT_URL", format!("https://127.0.0.1:{}", store.tls_port));
    let (_, json) = run(list.env("AWS_CA_BUNDLE", store.authority.dir.join("ca.crt")));
    let json: serde_json::Value = serde_json::from_str(&json).expect(&json);
    assert_output(run(list.env("AWS_SECRET_ACCESS_KEY", "wrong")), 1, "SignatureDoesNotMatch");
    assert_output(run(list.env_remove("AWS_CA_BUNDLE").arg("--wait=0")), 1, "certificate");

    let name = json[0]["manifest"]["files"][0]["name"].as_str().unwrap();
    assert_output(
        store.run(&format!("restore s3://backups/ü+%20/a/{name} {to} --replace --dry-run")),
        0,
        "in slots 0-546",
    );
}

#[test]
fn a_backup_that_fails_is_not_offered_and_deletes_no_other() {
    let (store, server) = (Store::start(), Server::start(Kind::Balas, &[]));
    let (port, node) = (store.port, server.address());
    server.ok(&["SET", "key", "first"]);
    assert_output(store.run(&format!("backup {node} s3://backups/all/first")), 0, "Saved 1 key");
    assert_eq!(store.file("PUT", "all/first/notes", "mine"), 201);
    server.ok(&["SET", "key", "second"]);
    let next = format!("backup {node} s3://backups/all --dated --keep 1 --wait 0");
    for fatal in ["partNumber", ".rdb?uploadId", "manifest.json HTTP"] {
        let mut is_gone = false;
        let dying = serve(move |head, body| {
            is_gone |= head.contains(fatal);
            if is_gone { Vec::new() } else { forward(port, head, body) }
        });
        assert_output(run(&mut tool(dying, &next)), 1, "cannot write");
    }
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "600000000"]);
    let killed = Tool::spawn(tool(port, &next));
    wait_for(&server, "rdb_bgsave_in_progress", "1");
    drop(killed);
    wait_for(&server, "rdb_bgsave_in_progress", "0");
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);

    assert_output(store.run("backup --list s3://backups/all"), 0, "has 1 backup.");
    assert_output(store.run("backup --list s3://backups/al"), 1, "nothing with this prefix");
    assert_output(
        store.run(&format!("restore s3://backups/all {node} --replace")),
        1,
        "not a complete backup",
    );
    assert_output(store.run(&format!("restore s3://backups/all {node} --replace --latest")), 0, "all/first");
    assert_eq!(server.ask_line("GET key"), "first");
    assert_output(store.run(&next), 0, "Deleted 1 backup and kept 1");
    assert_eq!(
        ["manifest.json", "notes"].map(|name| store.file("GET", &format!("all/first/{name}"), "")),
        [404, 200]
    );

    // The store accepts the checksums for which Object Lock asks.
    let locked = serve(move |head, body| object_lock(head).unwrap_or_else(|| forward(port, head, body)));
    assert_output(run(&mut tool(locked, &next)), 0, "Deleted 1 backup and kept 1");

    let line = format!("backup {node} s3://backups/contested");
    let rival = line.clone();
    let overtaken = serve(move |head, body| {
        if head.contains("if-none-match") {
            run(&mut tool(port, &rival));
        }
        forward(port, head, body)
    });
    assert_output(run(&mut tool(overtaken, &line)), 1, "another backup was written there");
    assert_output(store.run("backup --verify s3://backups/contested"), 0, "intact");
}

#[test]
fn a_metadata_service_is_asked_only_on_request() {
    let (sender, requests) = mpsc::channel();
    let mock = serve(move |head, _| {
        sender.send(head.to_owned()).unwrap();
        let keys = r#"{"AccessKeyId": "lent", "SecretAccessKey": "s", "Token": "sesame", "Expiration": "2100-01-01T00:00:00Z"}"#;
        match head.split(' ').nth(1).unwrap() {
            path if path.ends_with("/role") => response(200, keys),
            path if path.starts_with("/latest/") => response(200, "role"),
            _ => response(
                403,
                "<Error><Code>No</Code><Message>Never</Message><Token-0>sesame</Token-0></Error>",
            ),
        }
    });
    let mut list = tool(mock, "backup --list s3://backups");
    assert_output(run(list.env("AWS_ACCESS_KEY_ID", "")), 1, "pass --instance-credentials");
    assert_output(run(list.env_remove("AWS_SECRET_ACCESS_KEY")), 1, "pass --instance-credentials");
    assert_output(run(list.env("AWS_ROLE_ARN", "without a token")), 1, "pass --instance-credentials");
    assert_eq!(requests.try_iter().count(), 0);
    assert_output(run(list.arg("--instance-credentials")), 1, "s3://backups: No: Never (http");
    assert!(requests.try_iter().last().unwrap().contains("Credential=lent/"));
}

#[test]
fn wrong_settings_are_named_and_nothing_is_written_locally() {
    let (server, dir, port) = (Server::start(Kind::Balas, &[]), TempDir::new(), free_port());
    let backup = |url: &str| tool(port, &format!("backup {} {url} --wait 0", server.address()));
    for url in
        ["s3://", "s3:/backups", "s3://key:secret@backups", "s3://backups/../a", "s3://backups/a?region=b"]
    {
        assert_output(run(backup(url).current_dir(&dir)), 1, "s3://BUCKET/PREFIX");
    }
    let without_scheme = format!("127.0.0.1:{port}");
    for (name, value) in
        [("AWS_ENDPOINT_URL", &*without_scheme), ("AWS_REGION", "a b"), ("AWS_SESSION_TOKEN", "a\nb")]
    {
        assert_output(run(backup("s3://backups").env(name, value)), 1, &format!("{name} must be"));
    }
    assert_output(run(backup("s3://backups/a").current_dir(&dir)), 1, "Connection refused");
    assert_eq!((dir.read_dir().unwrap().count(), server.info_number("sync_full")), (0, 0));
}
