//! Finds the code of the recorded scripts, and decides how each call of a script or function is sent and compared.

use crate::recording::{Line, LineReader, Manifest};
use crate::reply::Order;
use crate::rules::{self, Comparison, EXACT};
use crate::settings::Settings;
use crate::times;
use command_table::secrets::REDACTED;
use command_table::{Command, Flags};
use common::Error;
use memchr::memmem::find;
use protocol::Argv;
use sha1::{Digest, Sha1};
use std::collections::{HashMap, HashSet};
use std::path::Path;

/// Some applications build a new script for each call, so scripts are forgotten beyond these limits.
const SCRIPTS_MAX: usize = 100_000;
const CODE_BYTES_MAX: usize = 64 << 20;

/// A script that clients call by its SHA1.
struct Script {
    /// The code that the temporary servers get, and its SHA1.
    code: Vec<u8>,
    sha: Vec<u8>,
    /// The recorded nodes that are known to have the script at this point.
    nodes: HashSet<usize>,
}

#[derive(Default)]
pub(crate) struct Scripts {
    called: HashMap<Vec<u8>, Script>,
    /// By the SHA1 of a script, or the name of a function.
    comparisons: HashMap<Vec<u8>, Comparison>,
    /// The code of all function libraries.
    pub libraries: Vec<u8>,
    pub has_redacted: bool,
}

fn sha_of(code: &[u8]) -> Vec<u8> {
    base16ct::lower::encode_string(&Sha1::digest(code)).into_bytes()
}

/// Returns the script that a command sends.
fn code_in<'a>(command: &Command, argv: Argv<'a>) -> Option<&'a [u8]> {
    match command.full_name.as_str() {
        "eval" | "eval_ro" => argv.iter().nth(1),
        "script|load" => argv.iter().nth(2),
        _ => None,
    }
}

impl Scripts {
    /// Searches the whole recording, because one client may send a script long after another has called it.
    pub(crate) fn read(directory: &Path, manifest: &Manifest, settings: &Settings) -> Result<Scripts, Error> {
        let (mut scripts, mut called, mut bytes) = (Scripts::default(), HashSet::new(), 0);
        let mut add = |code: &[u8], nodes: usize, called: &HashSet<Vec<u8>>| {
            scripts.has_redacted |= code == REDACTED;
            if bytes > CODE_BYTES_MAX {
                scripts.called.retain(|sha, _| called.contains(sha));
                bytes = 0;
            }
            let script = scripts.called.entry(sha_of(code)).or_insert_with(|| {
                let code = times::with_prologue(code).unwrap_or_else(|| code.to_vec());
                bytes += code.len() + size_of::<Script>();
                Script { sha: sha_of(&code), code, nodes: HashSet::new() }
            });
            script.nodes = (0..nodes).collect();
        };
        // The nodes had these from the beginning, unless a client sends them.
        manifest.scripts.iter().for_each(|code| add(&config::bytes_of(code), manifest.nodes.len(), &called));
        for (number, node) in manifest.nodes.iter().enumerate() {
            let mut lines = LineReader::open(directory, number, node)?;
            while let Some(Line { mut args, .. }) = lines.advance()? {
                let Some(command) = settings.resolve(&mut args) else { continue };
                if let Some(code) = code_in(command, args.as_argv()) {
                    add(code, 0, &called);
                } else if command.has(Flags::BY_SHA) && called.len() < SCRIPTS_MAX {
                    called.extend(args.as_argv().iter().nth(1).map(<[u8]>::to_ascii_lowercase));
                }
            }
        }
        scripts.called.retain(|sha, _| called.contains(sha));
        Ok(scripts)
    }

    /// Returns the scripts that the servers must have before the first command.
    pub(crate) fn code(&self) -> impl Iterator<Item = &[u8]> {
        self.called.values().map(|script| &script.code[..])
    }

    /// Follows a command of a node, which ran `inner` if it is a script. Rewrites it for the temporary servers, and
    /// returns how it is compared, or `None` if it needs code that is not in the recording.
    pub(crate) fn prepare(
        &mut self,
        node: usize,
        command: &Command,
        line: &mut Line,
        inner: &[(&Command, Line)],
    ) -> Option<Comparison> {
        let argv = line.args.as_argv();
        let (sent, last) = (code_in(command, argv), argv.get(argv.len() - 1));
        match command.full_name.as_str() {
            "eval" | "eval_ro" | "script|load" | "function|load" if last == REDACTED => return None,
            "function|load" if find(&self.libraries, last).is_none() => self.libraries.extend(last),
            "script|flush" => self.called.values_mut().for_each(|script| _ = script.nodes.remove(&node)),
            _ => {}
        }
        let id = || sent.map_or_else(|| argv.iter().nth(1).unwrap_or_default().to_ascii_lowercase(), sha_of);
        let id = if sent.is_some() || command.has(Flags::RUNS_SCRIPT) { id() } else { Vec::new() };
        if let Some(script) = self.called.get_mut(&id).filter(|_| sent.is_some() || !inner.is_empty()) {
            script.nodes.insert(node);
        }
        if !command.has(Flags::RUNS_SCRIPT) || argv.len() < 2 {
            return Some(rules::comparison(command, argv));
        }
        // The first argument changes if the script gets the prologue.
        let (code, first) = match (sent, self.called.get(&id)) {
            _ if command.has(Flags::RUNS_FUNCTION) => (&self.libraries[..], None),
            (Some(code), _) => (code, times::with_prologue(code)),
            (None, Some(script)) if script.nodes.contains(&node) => {
                (&script.code[..], (script.sha != id).then(|| script.sha.clone()))
            }
            // The source has probably answered NOSCRIPT, and so will the temporary servers.
            _ if inner.is_empty() => (&[][..], Some(vec![b'0'; id.len()])),
            _ => return None,
        };

        // Earlier calls count too, because a script can take another path in the replay.
        if self.comparisons.len() >= SCRIPTS_MAX {
            self.comparisons.clear();
        }
        let is_random = || find(code, b"math.random").is_some();
        let so_far = self.comparisons.entry(id).or_insert(EXACT);
        so_far.varies = so_far.varies || is_random();
        // A number that is neither a TTL again, nor an argument or constant of the script.
        let is_computed = |(before, arg): (&[u8], &[u8])| {
            ![b"EX", b"PX"].iter().any(|option| before.eq_ignore_ascii_case(*option))
                && arg.iter().any(u8::is_ascii_digit)
                && argv.iter().all(|given| given != arg)
                && find(code, arg).is_none()
        };
        let mut has_read_ttl = false;
        for (command, Line { args, .. }) in inner {
            let (name, args) = (command.full_name.as_str(), args.as_argv());
            // Queues trim their event streams in most scripts, and ignore the result.
            if name == "xtrim" || name == "time" && first.is_some() {
                continue;
            }
            let Comparison { order, ttl_unit_ms, varies } = rules::comparison(command, args);
            let may_store_ttl = has_read_ttl
                && command.has(Flags::WRITE)
                && !name.ends_with("expire")
                && args
                    .iter()
                    .zip(args.iter().skip(1))
                    .skip(1 + usize::from(name.ends_with("setex")))
                    .any(is_computed);
            let mixes_units = ttl_unit_ms.is_some_and(|unit| *so_far.ttl_unit_ms.get_or_insert(unit) != unit);
            so_far.varies |= varies || may_store_ttl || mixes_units;
            has_read_ttl |= ttl_unit_ms.is_some();
            if order != Order::Fixed {
                so_far.order = Order::AnyAtEachLevel;
            }
        }
        if let Some(first) = first {
            let now = line.unix_us.to_string();
            line.args = [argv.name(), &first]
                .into_iter()
                .chain(argv.iter().skip(2))
                .chain([now.as_bytes()])
                .collect();
        }
        Some(*so_far)
    }
}
