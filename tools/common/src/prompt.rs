//! Asks the user questions.

use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use nix::unistd::{getpgrp, tcgetpgrp};
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};

const ANSWER_BYTES_MAX: u64 = 4096;

static IS_ASKING: AtomicBool = AtomicBool::new(false);

/// Whether a prompt is currently waiting for input.
pub fn is_asking() -> bool {
    IS_ASKING.load(Ordering::SeqCst)
}

/// Whether a user can see and answer a prompt. A background job cannot: reading from the terminal would stop it.
pub fn is_interactive() -> bool {
    let is_in_background = tcgetpgrp(io::stdin()).is_ok_and(|group| group != getpgrp());
    !is_in_background && io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Prints `question` and reads one line from stdin. Returns `None` on EOF or a read error.
pub fn ask(question: &str) -> Option<String> {
    IS_ASKING.store(true, Ordering::SeqCst);
    // Ignore write errors: the answer can be read even if stdout is closed.
    let _ = write!(io::stdout(), "{question}").and_then(|()| io::stdout().flush());
    let mut line = Vec::new();
    let len = io::stdin().lock().take(ANSWER_BYTES_MAX).read_until(b'\n', &mut line);
    IS_ASKING.store(false, Ordering::SeqCst);
    (len.ok()? > 0).then(|| String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).to_owned())
}

pub fn confirm(question: &str) -> bool {
    ask(&format!("{question} (type 'yes' to accept): ")).is_some_and(|answer| answer == "yes")
}

/// Like [`ask`], but with terminal echo disabled.
pub fn ask_password(question: &str) -> Option<String> {
    let Ok(usual) = tcgetattr(io::stdin()) else { return ask("") };
    let mut silent = usual.clone();
    silent.local_flags.remove(LocalFlags::ECHO);
    silent.local_flags.insert(LocalFlags::ECHONL);
    tcsetattr(io::stdin(), SetArg::TCSANOW, &silent).ok()?;
    let answer = ask(question);
    tcsetattr(io::stdin(), SetArg::TCSANOW, &usual).ok()?;
    answer
}
