//! Gives `balas cli` and `balas benchmark` the options that all other tools have: `HOST:PORT`, `--dir`, `--host`, `--port` and `--uri`.
//! `balas cli` also gets `--all-masters`. The options are translated here, so that the programs stay fully compatible when invoked as `redis-cli` or
//! `redis-benchmark`.

use crate::locate;
use crate::program::{self, stock, suggest};
use clap::Command;
use cli::ClusterScope;
use common::connection::address_or_uri;
use common::{Error, print_error};
use local::dir::{DeploymentDir, LocalNodeRole};
use local::options::TopologyKind;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub fn run_cli(args: Vec<OsString>, builtin: cli::EmbedderConfig) -> ExitCode {
    let read_script = |path: &Path| Ok(config::text_file::content(&std::fs::read(path)?)?);
    run(&stock::cli(), args, |args, dir, has_all_masters| {
        let scope = match dir {
            _ if has_all_masters => ClusterScope::AllMasters,
            Some(_) => ClusterScope::AnyNode,
            None => ClusterScope::OneNodeWithHint,
        };
        let wants_internal_addresses = dir.is_some_and(DeploymentDir::has_mapped_ports);
        cli::run(args, cli::EmbedderConfig { read_script, wants_internal_addresses, scope, ..builtin })
    })
}

pub fn run_benchmark(args: Vec<OsString>) -> ExitCode {
    run(&stock::benchmark(), args, |args, _, _| benchmark::run(args))
}

fn run(
    command: &Command,
    args: Vec<OsString>,
    client: impl FnOnce(Vec<OsString>, Option<&DeploymentDir>, bool) -> ExitCode,
) -> ExitCode {
    let line = ClientCommandLine::read(command, args);
    if line.asks_for_help {
        return program::print_help(command);
    }
    let Ok((dir, first)) = local_target(&line, command).inspect_err(|error| print_error!("balas: {error}"))
    else {
        return ExitCode::FAILURE;
    };
    if line.dir.is_none() && !line.has_address && !line.needs_no_server {
        locate::mention_default_dirs();
    }
    // A password may contain bytes that are not valid UTF-8, which are escaped in these strings. `path_of` restores the
    // raw bytes.
    let code = client(
        first.iter().map(|word| config::path_of(word).into_os_string()).chain(line.args).collect(),
        dir.as_ref(),
        line.has_all_masters,
    );
    if let Some(name) = line.similar.filter(|_| code != ExitCode::SUCCESS) {
        print_error!("Did you mean --{name}?");
    }
    code
}

/// Returns the local deployment to connect to, if any, and the client options needed to connect.
fn local_target(
    line: &ClientCommandLine<'_>,
    command: &Command,
) -> Result<(Option<DeploymentDir>, Vec<String>), Error> {
    if let Some(dir) = &line.dir {
        if line.has_address {
            return Err(Error::Usage("pass either --dir or an address".into()));
        }
        let dir = locate::open_any(dir)?;
        let options = options_for(&dir, command)?;
        return Ok((Some(dir), options));
    }
    if is_cli(command)
        && !line.has_address
        && let Some(dir) = locate::deployment_of_run(TopologyKind::Cluster)
    {
        return Ok((Some(dir), vec!["-c".into()]));
    }
    Ok((None, Vec::new()))
}

fn is_cli(command: &Command) -> bool {
    command.get_name() == "cli"
}

#[derive(Default)]
struct ClientCommandLine<'a> {
    /// The arguments for the client.
    args: Vec<OsString>,
    dir: Option<PathBuf>,
    has_address: bool,
    has_all_masters: bool,
    asks_for_help: bool,
    needs_no_server: bool,
    /// A suggested correction for the first unknown option.
    similar: Option<&'a str>,
}

impl ClientCommandLine<'_> {
    /// Parses the options that precede the server command. Invalid options are passed on for the client to report.
    fn read(command: &Command, args: Vec<OsString>) -> ClientCommandLine<'_> {
        let mut line = ClientCommandLine::default();
        let mut rest = args.into_iter().peekable();
        // After `--eval`, a word such as `visits:42` is a key and must not be parsed as `HOST:PORT`.
        let mut has_script = false;
        while let Some(word) = rest.next() {
            if !word.as_bytes().starts_with(b"-") {
                let Some(options) = address_options(&word).filter(|_| !line.has_address && !has_script)
                else {
                    line.args.push(word);
                    break;
                };
                line.args.extend(options);
                line.has_address = true;
                continue;
            }
            let mut parts = word.as_bytes().splitn(2, |&byte| byte == b'=').map(OsStr::from_bytes);
            let name = parts.next().unwrap_or_default().to_string_lossy();
            let attached = parts.next();
            let option = command.get_arguments().find(|arg| match name.strip_prefix("--") {
                Some(long) => arg.get_long_and_visible_aliases().is_some_and(|names| names.contains(&long)),
                None => arg.get_short().is_some_and(|short| name[1..].chars().eq([short])),
            });
            let takes_value = option.is_some_and(|option| option.get_action().takes_values());
            let value = attached.map(OsString::from).or_else(|| rest.next_if(|_| takes_value));
            let short = option.and_then(|option| option.get_short());
            line.has_address |=
                matches!(short, Some('h' | 'p' | 'u' | 's')) || name == "--cluster" && is_cli(command);
            has_script |= name == "--eval";
            line.needs_no_server |= matches!(&*name, "-v" | "-V" | "--version" | "--intrinsic-latency");
            if name == "-V" {
                line.similar = Some("version");
            } else if option.is_none() {
                line.similar =
                    line.similar.or(name.strip_prefix("--").and_then(|name| suggest::option(command, name)));
            }
            match (&*name, short, value) {
                ("--help" | "-h", _, None) => line.asks_for_help = true,
                ("--all-masters", _, None) if option.is_some() => line.has_all_masters = true,
                ("--dir", _, Some(dir)) => line.dir = Some(dir.into()),
                ("--host" | "--port" | "--uri", Some(short), Some(value)) => {
                    line.args.extend([format!("-{short}").into(), value]);
                }
                (name, _, Some(value)) if takes_value => line.args.extend([name.into(), value]),
                _ => line.args.push(word.clone()),
            }
        }
        line.args.extend(rest);
        line
    }
}

/// If `word` is an address, returns the equivalent connection options.
fn address_options(word: &OsStr) -> Option<Vec<OsString>> {
    let text = word.to_str()?;
    if text.contains("://") {
        return Some(vec!["-u".into(), word.into()]);
    }
    let access = address_or_uri(text).ok()?;
    let mut options = vec!["-h".into(), access.host?.into()];
    if let Some(port) = access.port {
        options.extend(["-p".into(), port.to_string().into()]);
    }
    Some(options)
}

/// Returns the client options for connecting to the local deployment in `dir`.
fn options_for(dir: &DeploymentDir, command: &Command) -> Result<Vec<String>, Error> {
    let scheme = if dir.has_tls() { "rediss" } else { "redis" };
    let mut options = vec!["-u".to_owned(), format!("{scheme}://{}", locate::server_in(dir)?)];
    if dir.with_role(LocalNodeRole::ClusterNode).next().is_some() {
        options.push(if is_cli(command) { "-c" } else { "--cluster" }.into());
    }
    if let Some(password) = dir.password() {
        options.extend(["-a".into(), password]);
        options.extend(is_cli(command).then(|| "--no-auth-warning".into()));
    }
    if dir.has_tls() {
        let files = dir.nodes[0].files_for_clients();
        options.extend(files.into_iter().flat_map(|(name, path)| [format!("--{name}"), path]));
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_are_translated() {
        let command = stock::cli();
        for (given, passed, dir) in [
            ("--host a --port=1 ping", "-h a -p 1 ping", None),
            ("-c --dir d get --dir e", "-c get --dir e", Some("d")),
            ("-a --dir --pattern --help --dir=a=b", "-a --dir --pattern --help", Some("a=b")),
            ("-c a:1 --raw get b:2", "-c -h a -p 1 --raw get b:2", None),
            ("[::1] ping", "-h ::1 ping", None),
            ("--eval f visits:42", "--eval f visits:42", None),
            ("--cluster check a:1", "--cluster check a:1", None),
            ("- --raw=1 --dir", "- --raw=1 --dir", None),
        ] {
            let line = ClientCommandLine::read(&command, given.split(' ').map(OsString::from).collect());
            assert_eq!(line.args.join(OsStr::new(" ")), passed);
            assert_eq!((line.dir, line.asks_for_help), (dir.map(PathBuf::from), false));
        }
    }
}
