//! Runs the scripts in `tests/clients`, which use client libraries of other languages.
//!
//! A script gets ports as its arguments. To have a node killed or restarted, it prints `> kill PORT` or `> start PORT`.

use crate::missing::skip;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// A script that runs for so long is killed. All need far less.
const TIMEOUT_S: &str = "240";

/// The language of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Language {
    /// Run by `BALAS_PYTHON`.
    Python,
    /// Run by `node` in `PATH`, with the packages in the directory `BALAS_NODE_MODULES`.
    JavaScript,
}

impl Language {
    /// Returns the command that runs scripts. Ends the test if the packages are missing.
    fn interpreter(self) -> Command {
        let variable =
            |name| std::env::var(name).unwrap_or_else(|_| skip(&format!("the packages of {self:?}")));
        match self {
            Language::Python => command(&variable("BALAS_PYTHON")),
            Language::JavaScript => {
                let mut node = command("node");
                node.env("NODE_PATH", variable("BALAS_NODE_MODULES"));
                node
            }
        }
    }
}

/// Runs the interpreter with a timeout.
fn command(interpreter: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["--kill-after=10", TIMEOUT_S, interpreter]);
    // Otherwise Python writes into the directory of the scripts.
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// What a script requests for a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    Kill,
    Start,
}

fn parse_request(line: &str) -> Option<(Request, u16)> {
    let (what, port) = line.strip_prefix("> ")?.split_once(' ')?;
    let request = match what {
        "kill" => Request::Kill,
        "start" => Request::Start,
        _ => return None,
    };
    Some((request, port.parse().ok()?))
}

/// Runs a script, which must succeed.
pub fn run_script(language: Language, name: &str, ports: &[u16]) {
    run_script_with(language, name, ports, |request, port| panic!("{name}: unexpected {request:?} {port}"));
}

/// As [`run_script`], and calls `handle` for the script's requests.
pub fn run_script_with(language: Language, name: &str, ports: &[u16], mut handle: impl FnMut(Request, u16)) {
    let mut interpreter = language.interpreter();
    let (output, input) = io::pipe().expect("a pipe");
    let mut child = interpreter
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name))
        .args(ports.iter().map(u16::to_string))
        .stdin(Stdio::null())
        .stdout(input.try_clone().expect("a second handle"))
        .stderr(input)
        .spawn()
        .expect("the interpreter starts");
    // The command holds the write end of the pipe, so reading would never end.
    drop(interpreter);
    let mut printed = String::new();
    for line in BufReader::new(output).lines() {
        let line = line.expect("text");
        if let Some((request, port)) = parse_request(&line) {
            handle(request, port);
        }
        printed += &line;
        printed.push('\n');
    }
    let status = child.wait().expect("a child of this process");
    // Python names the cause last, and a summary of failures has only their first lines.
    assert!(status.success(), "{name}: {status}: {}\n{printed}", printed.lines().last().unwrap_or_default());
    println!("{name}\n{printed}");
}
