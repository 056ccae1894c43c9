//! `balas cli`, compared with the stock redis-cli where its versions agree.

mod commands;
mod modes;
mod terminal;

use balas_tests::server::Kind;
use std::io::Write;
use std::process::{Command, Stdio};

/// The exit code, standard output and standard error. Bytes that are not ASCII text are escaped.
type Outcome = (Option<i32>, String, String);

fn program(kind: Kind, port: u16) -> Command {
    let mut command = Command::new(if kind == Kind::Balas { kind.program() } else { kind.tool("cli") });
    command.args((kind == Kind::Balas).then_some("cli")).args(["-p", &port.to_string()]);
    command
        .env_remove("REDISCLI_AUTH")
        .env_remove("VALKEYCLI_AUTH")
        .env_remove("FAKETTY")
        .env("TERM", "dumb");
    command
}

fn finish(command: &mut Command, input: &[u8]) -> Outcome {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let output = std::thread::scope(|scope| {
        // The program may end without reading its input.
        scope.spawn(move || stdin.write_all(input));
        child.wait_with_output().unwrap()
    });
    let text = |bytes: &[u8]| -> String {
        let show =
            |&byte: &u8| if byte.is_ascii() { char::from(byte).to_string() } else { format!("<{byte:x}>") };
        bytes.iter().map(show).collect()
    };
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// Runs our CLI with the words of `line`.
fn cli(port: u16, line: &str, input: &str) -> Outcome {
    finish(program(Kind::Balas, port).args(line.split_whitespace()), input.as_bytes())
}

#[track_caller]
fn assert_like_stock(port: u16, line: &str, input: &str) {
    let stock = finish(program(Kind::Stock, port).args(line.split_whitespace()), input.as_bytes());
    assert_eq!(cli(port, line, input), stock, "{line}");
}

fn success(output: &str) -> Outcome {
    (Some(0), output.to_owned(), String::new())
}

fn failure(message: &str) -> Outcome {
    (Some(1), String::new(), format!("{message}\n"))
}
