//! CPU time and recall@10 of HNSW, beside the vector sets of Redis 8 without quantization.
//!
//!     cargo bench -p balas-search --bench vectors -- VECTORS.fvecs CHART.svg [REDIS_SERVER [BALAS]]
//!
//! In an fvecs file, each vector is its number of components and the components, all with 32 bits and little-endian. The
//! last 500 vectors are the queries. The metric is the cosine, M is 16 and EF_CONSTRUCTION is 200. The engine is timed from the
//! arguments to the bytes of the reply. The servers get their commands in a pipeline, and report their own CPU time.

use balas_search::{Definition, Document, Index, Request, Source};
use keyspace::types::hash::HashValue;
use protocol::{Decoder, Value};
use rustix::time::{ClockId, clock_gettime};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

const QUERIES: usize = 500;
const WIDTHS: [usize; 7] = [10, 16, 24, 40, 64, 128, 256];
/// The filter matches one of this many vectors.
const GROUPS: usize = 100;
/// Each measurement is the best of this many.
const ROUNDS: usize = 3;

/// The numbers of the ten neighbors of each query.
type Answers = Vec<Vec<Vec<u8>>>;

trait Engine {
    fn cpu_seconds(&mut self) -> f64;
    fn add(&mut self, vectors: &[&[u8]]);
    fn search(&mut self, queries: &[&[u8]], width: usize, is_filtered: bool) -> Answers;
}

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

struct Balas {
    definition: Arc<Definition>,
    index: Index,
}

impl Balas {
    fn new(algorithm: &str, dimensions: usize) -> Balas {
        let text = format!(
            "i SCHEMA g TAG v VECTOR {algorithm} 6 TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC COSINE"
        );
        let definition = Arc::new(Definition::parse(&words(&text)).expect("a definition"));
        Balas { index: Index::new(definition.clone(), 1), definition }
    }

    fn ask(&self, queries: &[&[u8]], option: &str, is_filtered: bool) -> Answers {
        let query = format!("{}=>[KNN 10 @v $v {option}]", if is_filtered { "@g:{0}" } else { "*" });
        let answer = |&vector| {
            let args =
                [&[query.as_bytes()], &words("NOCONTENT DIALECT 2 PARAMS 2 v")[..], &[vector]].concat();
            let request = Request::parse(&self.definition, &args).expect("a request");
            let page = request.page(vec![self.index.search(&request, None, &|| false).expect("hits")]);
            request.reply(&page, &mut Vec::new(), false);
            page.hits.iter().map(|hit| hit.key().to_vec()).collect()
        };
        queries.iter().map(answer).collect()
    }
}

impl Engine for Balas {
    fn cpu_seconds(&mut self) -> f64 {
        let time = clock_gettime(ClockId::ProcessCPUTime);
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    }

    fn add(&mut self, vectors: &[&[u8]]) {
        for (number, vector) in vectors.iter().enumerate() {
            let (mut hash, group) = (HashValue::new(), (number % GROUPS).to_string());
            hash.set_all(&[("g", group.as_bytes()), ("v", vector)], &Default::default());
            let document = Document::extract(&self.definition, Source::Hash { hash: &hash, now_ms: 0 });
            self.index.put(number.to_string().as_bytes(), document);
            self.index.link_vector();
        }
    }

    fn search(&mut self, queries: &[&[u8]], width: usize, is_filtered: bool) -> Answers {
        self.ask(queries, &format!("EF_RUNTIME {width}"), is_filtered)
    }
}

struct Server {
    process: Child,
    socket: UnixStream,
    _folder: tempfile::TempDir,
}

impl Server {
    fn start(program: &str) -> Server {
        let folder = tempfile::tempdir().expect("a folder");
        let mut command = Command::new(program);
        command.args(["--port", "0", "--save", "", "--unixsocket", "socket"]).current_dir(&folder);
        let mut process = command.stdout(Stdio::null()).spawn().expect("a server");
        loop {
            if let Ok(socket) = UnixStream::connect(folder.path().join("socket")) {
                return Server { process, socket, _folder: folder };
            }
            assert!(process.try_wait().expect("a state").is_none(), "the server has ended");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends commands, each of which has a vector between its two texts.
    fn pipeline(&mut self, commands: &[(&str, &[u8], String)]) -> Vec<Value> {
        let mut out = Vec::new();
        for (before, vector, behind) in commands {
            let args = [words(before), vec![vector], words(behind)].concat();
            protocol::reply::write_command(&mut out, args.into_iter());
        }
        self.socket.write_all(&out).expect("a connection");
        let (mut decoder, mut input, mut replies) =
            (Decoder::new(protocol::Limits::CLIENT), Vec::new(), Vec::new());
        while replies.len() < commands.len() {
            let mut buffer = [0; 1 << 16];
            let len = self.socket.read(&mut buffer).ok().filter(|&len| len > 0).expect("a connection");
            input.extend_from_slice(&buffer[..len]);
            let mut rest = &input[..];
            while let Some(reply) = decoder.decode(&mut rest).expect("RESP") {
                assert_eq!(reply.error(), None);
                replies.push(reply);
            }
            input = rest.to_vec();
        }
        replies
    }

    /// Returns the sum of some fields of INFO.
    fn figures(&mut self, names: &[&str]) -> f64 {
        let info = self.pipeline(&[("INFO", b"cpu", "memory search".into())])[0].text();
        let fields =
            info.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| names.contains(name));
        fields.map(|(_, value)| value.parse::<f64>().expect("a number")).sum()
    }

    fn cpu_seconds(&mut self) -> f64 {
        self.figures(&["used_cpu_sys", "used_cpu_user"])
    }

    fn print_memory(&mut self, vectors: usize) {
        println!("{:.0} bytes per vector", self.figures(&["used_memory"]) / vectors as f64);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct Redis(Server);

impl Engine for Redis {
    fn cpu_seconds(&mut self) -> f64 {
        self.0.cpu_seconds()
    }

    fn add(&mut self, vectors: &[&[u8]]) {
        let options = |number| format!("{number} NOQUANT M 16 EF 200 SETATTR {{\"g\":{}}}", number % GROUPS);
        let commands =
            vectors.iter().enumerate().map(|(number, &vector)| ("VADD i FP32", vector, options(number)));
        self.0.pipeline(&commands.collect::<Vec<_>>());
        self.0.print_memory(vectors.len());
    }

    fn search(&mut self, queries: &[&[u8]], width: usize, is_filtered: bool) -> Answers {
        let filter =
            if is_filtered { format!(" FILTER .g==0 FILTER-EF {}", width * GROUPS) } else { String::new() };
        let options = format!("COUNT 10 NOTHREAD EF {width}{filter}");
        let commands: Vec<_> =
            queries.iter().map(|&vector| ("VSIM i FP32", vector, options.clone())).collect();
        let names = |reply: &Value| reply.items().iter().map(|name| name.text().into_bytes()).collect();
        self.0.pipeline(&commands).iter().map(names).collect()
    }
}

struct BalasServer(Server);

impl Engine for BalasServer {
    fn cpu_seconds(&mut self) -> f64 {
        self.0.cpu_seconds()
    }

    fn add(&mut self, vectors: &[&[u8]]) {
        let dimensions = vectors[0].len() / size_of::<f32>();
        let schema = format!("g TAG v VECTOR HNSW 6 TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC COSINE");
        self.0.pipeline(&[("FT.CREATE i", b"SCHEMA", schema)]);
        let heads: Vec<_> = (0..vectors.len()).map(|number| format!("HSET {number} v")).collect();
        let command = |number: usize| (&*heads[number], vectors[number], format!("g {}", number % GROUPS));
        self.0.pipeline(&(0..vectors.len()).map(command).collect::<Vec<_>>());
        while self.0.figures(&["search_documents"]) < vectors.len() as f64
            || self.0.figures(&["search_unlinked_vectors"]) > 0.0
        {
            std::thread::sleep(Duration::from_millis(100));
        }
        self.0.print_memory(vectors.len());
    }

    fn search(&mut self, queries: &[&[u8]], width: usize, is_filtered: bool) -> Answers {
        let query =
            format!("{}=>[KNN\t10\t@v\t$v\tEF_RUNTIME\t{width}]", if is_filtered { "@g:{0}" } else { "*" });
        let before = format!("FT.SEARCH i {query} PARAMS 2 v");
        let commands: Vec<_> =
            queries.iter().map(|&vector| (&*before, vector, "NOCONTENT DIALECT 2".into())).collect();
        let keys = |reply: &Value| reply.items()[1..].iter().map(|key| key.text().into_bytes()).collect();
        self.0.pipeline(&commands).iter().map(keys).collect()
    }
}

/// A name, and recalls with their queries per CPU second.
type Curve = (String, Vec<(f64, f64)>);

fn measure(
    name: &str,
    engine: &mut dyn Engine,
    vectors: &[&[u8]],
    queries: &[&[u8]],
    exact: &[Answers; 2],
) -> [Curve; 2] {
    let start = engine.cpu_seconds();
    engine.add(vectors);
    println!("{name}: {:.1} s for {} vectors", engine.cpu_seconds() - start, vectors.len());
    [false, true].map(|is_filtered| {
        let name = format!("{name}{}", if is_filtered { ", 1 % filter" } else { "" });
        let point = |&width| {
            let (mut seconds, mut answers) = (f64::MAX, Vec::new());
            for _ in 0..if is_filtered { 1 } else { ROUNDS } {
                let start = engine.cpu_seconds();
                answers = engine.search(queries, width, is_filtered);
                seconds = seconds.min((engine.cpu_seconds() - start) / queries.len() as f64);
            }
            let pairs = answers.iter().zip(&exact[usize::from(is_filtered)]);
            let right: usize =
                pairs.map(|(found, exact)| found.iter().filter(|key| exact.contains(key)).count()).sum();
            let recall = right as f64 / (10 * queries.len()) as f64;
            println!("{name}: EF {width:3}, recall {recall:.3}, {:6.0} µs", seconds * 1e6);
            (recall, 1.0 / seconds)
        };
        let points = WIDTHS[..if is_filtered { 3 } else { WIDTHS.len() }].iter().map(point).collect();
        (name, points)
    })
}

/// Returns an SVG image. Its axes go from 0.7 to 1, and from 100 to 100,000.
fn chart(curves: &[Curve]) -> String {
    let x = |recall: f64| 70.0 + (recall.max(0.7) - 0.7) / 0.3 * 540.0;
    let y = |rate: f64| 340.0 - (rate.log10().clamp(2.0, 5.0) - 2.0) * 100.0;
    let text = |x: f64, y: f64, color: &str, text: &str| {
        format!("<text x='{x:.0}' y='{y:.0}' fill='{color}'>{text}</text>\n")
    };
    let mut svg = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 640 390' font-family='sans-serif' \
                   font-size='12'>\n<rect width='640' height='390' fill='white'/>\n"
        .to_owned();
    svg += &(text(10.0, 20.0, "black", "queries per CPU second") + &text(315.0, 380.0, "black", "recall@10"));
    for rate in [100, 1000, 10_000, 100_000] {
        svg += &format!("<path d='M70 {:.0}H610' stroke='#ddd'/>\n", y(rate.into()));
        svg += &text(15.0, y(rate.into()) + 4.0, "black", &rate.to_string());
    }
    for recall in [0.7, 0.8, 0.9, 0.95, 1.0] {
        svg += &format!("<path d='M{:.0} 40V340' stroke='#ddd'/>\n", x(recall));
        svg += &text(x(recall) - 10.0, 358.0, "black", &recall.to_string());
    }
    for (at, ((name, points), color)) in
        curves.iter().zip(["#05b", "#3ab", "#c22", "#e80", "#171", "#7b3"]).enumerate()
    {
        let mut line = String::new();
        for &(recall, rate) in points {
            svg += &format!("<circle cx='{:.0}' cy='{:.0}' r='3' fill='{color}'/>\n", x(recall), y(rate));
            line += &format!("{:.0},{:.0} ", x(recall), y(rate));
        }
        svg += &format!("<polyline points='{line}' fill='none' stroke='{color}'/>\n");
        svg += &text(80.0, 245.0 + 16.0 * at as f64, color, name);
    }
    svg + "</svg>\n"
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    let [input, output, servers @ ..] = &args[..] else {
        return eprintln!("arguments: VECTORS.fvecs CHART.svg [REDIS_SERVER [BALAS]]");
    };
    let file = std::fs::read(input).expect("the file of vectors");
    let dimensions = u32::from_le_bytes(*file.first_chunk().expect("a vector")) as usize;
    let all: Vec<&[u8]> = file.chunks_exact(4 + 4 * dimensions).map(|record| &record[4..]).collect();
    assert!(all.len() >= QUERIES + 10 * GROUPS, "too few vectors");
    let (vectors, queries) = all.split_at(all.len() - QUERIES);
    let mut flat = Balas::new("FLAT", dimensions);
    flat.add(vectors);
    let exact = [false, true].map(|is_filtered| flat.ask(queries, "", is_filtered));
    let mut balas = Balas::new("HNSW", dimensions);
    let mut curves = measure("Balas engine", &mut balas, vectors, queries, &exact).to_vec();
    println!("Balas engine: {} bytes of index for each vector", balas.index.memory_bytes() / vectors.len());
    if let Some(program) = servers.first() {
        curves.extend(measure("Redis VSIM", &mut Redis(Server::start(program)), vectors, queries, &exact));
    }
    if let Some(program) = servers.get(1) {
        curves.extend(measure("Balas", &mut BalasServer(Server::start(program)), vectors, queries, &exact));
    }
    std::fs::write(output, chart(&curves)).expect("the file of the chart");
}
