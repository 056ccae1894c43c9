//! Valkey with valkey-json, replayed from a recording. `tests/data/valkey-json/README.md` explains the format and how to record.

use balas_tests::generate::json::{JsonGenerator, KEYS};
use balas_tests::resp::{Client, encode};
use balas_tests::server::{Kind, Server};
use persistence::crc64::crc64;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Lines, Write};
use std::path::Path;

const RECORDED_SEED: u64 = 1;
const RECORDED_COMMANDS: u64 = 500;
const OUTDATED: &str = "the recording has other commands. See tests/data/valkey-json/README.md";

/// The text and the expiry time of each key in [`KEYS`], separated by a space.
pub(super) type Documents = [String; KEYS.len()];

pub(super) fn read_documents(client: &mut Client) -> Documents {
    KEYS.map(|key| format!("{} {}", client.ask(&["JSON.GET", key]), client.ask(&["PEXPIRETIME", key])))
}

/// Starts the real server, if `BALAS_VALKEY_JSON` has the path of the module.
pub(super) fn real_server() -> Option<Server> {
    let module = format!("loadmodule {}", std::env::var("BALAS_VALKEY_JSON").ok()?);
    Some(Server::start(
        Kind::Valkey9,
        &[&module, "appendonly yes", "appendfsync no", "auto-aof-rewrite-percentage 0"],
    ))
}

/// Returns the generator and the number of commands that the environment selects.
pub(super) fn random() -> (JsonGenerator, u64) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    (generator(number("BALAS_DIFF_SEED", RECORDED_SEED)), number("BALAS_JSON_COMMANDS", RECORDED_COMMANDS))
}

fn generator(seed: u64) -> JsonGenerator {
    println!("seed {seed}");
    JsonGenerator::new(seed)
}

pub(super) struct RecordedValkey {
    source: Source,
    /// The documents after the last command.
    pub documents: Documents,
}

enum Source {
    Recording(Lines<BufReader<File>>),
    Real(Box<Real>),
}

struct Real {
    server: Server,
    client: Client,
    /// Reads the documents, also while `client` is in a transaction.
    observer: Client,
    aof: File,
    recording: Option<File>,
}

impl RecordedValkey {
    pub(super) fn open(name: &str) -> RecordedValkey {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/valkey-json/{name}.tsv"));
        let source = match real_server() {
            None => Source::Recording(BufReader::new(File::open(path).unwrap()).lines()),
            Some(server) => Source::Real(Box::new(Real {
                client: server.client(),
                observer: server.client(),
                aof: File::open(server.dir.join("appendonlydir/appendonly.aof.1.incr.aof")).unwrap(),
                recording: std::env::var_os("UPDATE_FIXTURES").map(|_| File::create(path).unwrap()),
                server,
            })),
        };
        RecordedValkey { source, documents: KEYS.map(|_| "-1 -2".to_owned()) }
    }

    /// Like [`random`], but a recording has a fixed seed and length.
    pub(super) fn random(&self) -> (JsonGenerator, u64) {
        match &self.source {
            Source::Real(real) if real.recording.is_none() => random(),
            _ => (generator(RECORDED_SEED), RECORDED_COMMANDS),
        }
    }

    /// Returns the reply in its `Debug` format.
    pub(super) fn call<T: AsRef<[u8]>>(&mut self, command: &[T]) -> String {
        let mut request = Vec::new();
        encode(command, &mut request);
        let line = self.source.answer(&format!("{:04x}", crc64(0, &request) & 0xffff), |real| {
            let mut fields = vec![format!("{:?}", real.client.call(command))];
            for (new, old) in read_documents(&mut real.observer).into_iter().zip(&self.documents) {
                fields.push(if new == *old { String::new() } else { new });
            }
            fields.join("\t").trim_end_matches('\t').to_owned()
        });
        let mut fields = line.split('\t').map(str::to_owned);
        let reply = fields.next().unwrap();
        for (document, new) in self.documents.iter_mut().zip(fields).filter(|(_, new)| !new.is_empty()) {
            *document = new;
        }
        reply
    }

    /// Returns what the server has appended to its AOF since the last call. It sends the same commands to its replicas.
    pub(super) fn take_log(&mut self) -> String {
        let line =
            self.source.answer("log", |real| io::read_to_string(&real.aof).unwrap().replace("\r\n", "\t"));
        line.replace('\t', "\r\n")
    }

    /// Returns the empty RDB file with which the AOF begins.
    pub(super) fn base(&mut self) -> Vec<u8> {
        super::from_hex(&self.source.answer("base", |real| {
            let bytes = fs::read(real.server.dir.join("appendonlydir/appendonly.aof.1.base.rdb")).unwrap();
            Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat()
        }))
    }
}

impl Source {
    /// Returns the next line of the recording, which must have this label, or else asks the real server.
    fn answer(&mut self, label: &str, ask: impl FnOnce(&mut Real) -> String) -> String {
        match self {
            Source::Recording(lines) => {
                let line = lines.next().expect(OUTDATED).unwrap();
                line.strip_prefix(&format!("{label}\t")).expect(OUTDATED).to_owned()
            }
            Source::Real(real) => {
                let answer = ask(real);
                if let Some(file) = &mut real.recording {
                    writeln!(file, "{label}\t{answer}").unwrap();
                }
                answer
            }
        }
    }
}
