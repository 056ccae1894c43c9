//! An S3 store in memory, on loopback. It has no DeleteObjects, and its listings have short pages.

use super::manager::command;
use balas_tests::output::text;
use balas_tests::server::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::{Arc, Mutex};

/// In place of a reply, this leaves the connection open and silent.
pub(super) const STALL: &[u8] = b"stall";
const PAGE_LEN: usize = 2;

pub(super) fn tool(port: u16, line: &str) -> Command {
    let (mut tool, url) = (command(Kind::Balas, line), format!("http://127.0.0.1:{port}"));
    tool.env_clear().envs([("AWS_ENDPOINT_URL", &url), ("AWS_METADATA_ENDPOINT", &url)]);
    tool.envs([("AWS_ACCESS_KEY_ID", "tester"), ("AWS_SECRET_ACCESS_KEY", "sesame")]);
    tool
}

pub(super) fn run(tool: &mut Command) -> (Option<i32>, String) {
    text(tool.output().unwrap())
}

/// Serves HTTP, with one request on each connection. `answer` gets its head and its body. Returns the port.
pub(super) fn serve(mut answer: impl FnMut(&str, &[u8]) -> Vec<u8> + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut stalled = Vec::new();
        for mut stream in listener.incoming().flatten().map(BufReader::new) {
            let mut head = String::new();
            while stream.read_line(&mut head).is_ok_and(|len| len > 2) {}
            let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; len.unwrap_or(0)];
            if !head.is_empty() && stream.read_exact(&mut body).is_ok() {
                match answer(head.trim_end(), &body) {
                    reply if reply == STALL => stalled.push(stream),
                    reply => drop(stream.get_mut().write_all(&reply)),
                }
            }
        }
    });
    port
}

pub(super) fn response(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

pub(super) fn refusal(status: u16, code: &str) -> Vec<u8> {
    response(status, &format!("<Error><Code>{code}</Code><Message>refused</Message></Error>"))
}

/// Returns the refusal of a bucket with Object Lock.
pub(super) fn object_lock(head: &str) -> Option<Vec<u8>> {
    (head.starts_with("PUT") && !head.contains("x-amz-checksum-")).then(|| refusal(400, "InvalidRequest"))
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    /// The parts of each unfinished upload, by its key.
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
}

#[derive(Default)]
pub(super) struct MockStore(Arc<Mutex<Bucket>>);

impl MockStore {
    /// Opens a port. `answer` gets the head of each request, and a function that carries it out.
    pub(super) fn port(
        &self,
        mut answer: impl FnMut(&str, &dyn Fn() -> Vec<u8>) -> Vec<u8> + Send + 'static,
    ) -> u16 {
        let bucket = self.0.clone();
        serve(move |head, body| answer(head, &|| bucket.lock().unwrap().answer(head, body)))
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.0.lock().unwrap().objects.keys().cloned().collect()
    }

    pub(super) fn uploads(&self) -> usize {
        self.0.lock().unwrap().uploads.len()
    }
}

fn with_headers(status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    let head = format!("HTTP/1.1 {status} -\r\nconnection: close\r\netag: 1\r\n{headers}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

impl Bucket {
    fn answer(&mut self, head: &str, body: &[u8]) -> Vec<u8> {
        let words: Vec<&str> = head.split(' ').collect();
        let url = words[1].replace("%2F", "/");
        let (path, query) = url.split_once('?').unwrap_or((&url, ""));
        let key = path.trim_start_matches("/backups/").to_owned();
        let value = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name));
        match (words[0], value("uploadId=")) {
            (_, Some(_)) if !self.uploads.contains_key(&key) => return refusal(404, "NoSuchUpload"),
            ("PUT", Some(_)) => {
                let number = value("partNumber=").unwrap().parse().unwrap();
                self.uploads.get_mut(&key).unwrap().insert(number, body.into());
            }
            ("POST", Some(_)) => {
                let parts = Vec::from_iter(self.uploads.remove(&key).unwrap().into_values());
                self.objects.insert(key, parts.concat());
                return response(200, "<Result><ETag>1</ETag></Result>");
            }
            ("DELETE", Some(_)) => drop(self.uploads.remove(&key)),
            ("POST", _) if value("uploads").is_some() => {
                self.uploads.insert(key, BTreeMap::new());
                return response(200, "<Result><UploadId>1</UploadId></Result>");
            }
            ("PUT", _) if head.contains("if-none-match") && self.objects.contains_key(&key) => {
                return refusal(412, "PreconditionFailed");
            }
            ("PUT", _) => drop(self.objects.insert(key, body.into())),
            ("DELETE", _) => drop(self.objects.remove(&key)),
            ("GET", _) if value("list-type").is_some() => {
                return self.list(value("prefix=").unwrap_or(""), value("continuation-token=").unwrap_or(""));
            }
            ("GET" | "HEAD", _) => return self.get(&key, head),
            _ => return refusal(501, "NotImplemented"),
        }
        with_headers(200, "content-length: 0", &[])
    }

    fn get(&self, key: &str, head: &str) -> Vec<u8> {
        let Some(object) = self.objects.get(key) else { return response(404, "") };
        let range = head.lines().find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-'));
        let Some((first, last)) = range else {
            let body = if head.starts_with("GET") { &object[..] } else { &[] };
            return with_headers(200, &format!("content-length: {}", object.len()), body);
        };
        let body = &object[first.parse::<usize>().unwrap()..=last.parse().unwrap()];
        let range = format!("content-range: bytes {first}-{last}/{}", object.len());
        with_headers(206, &format!("{range}\r\ncontent-length: {}", body.len()), body)
    }

    fn list(&self, prefix: &str, after: &str) -> Vec<u8> {
        let names =
            self.objects.keys().filter_map(|key| key.strip_prefix(prefix)?.split_inclusive('/').next());
        let names = BTreeSet::from_iter(names.filter(|name| *name > after));
        let mut xml = String::new();
        for key in names.iter().take(PAGE_LEN).map(|name| format!("{prefix}{name}")) {
            let time = "<LastModified>2020-01-01T00:00:00Z</LastModified>";
            xml += &match self.objects.get(&key).map(Vec::len) {
                Some(len) => format!("<Contents><Key>{key}</Key><Size>{len}</Size>{time}</Contents>"),
                None => format!("<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>"),
            };
        }
        if let Some(last) = names.iter().nth(PAGE_LEN - 1).filter(|_| names.len() > PAGE_LEN) {
            xml += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        response(200, &format!("<Result>{xml}</Result>"))
    }
}
