//! Remembers the last replies that each thread has received, and prints them if it panics. So a failed assertion shows
//! the reply that it has looked at, even if its message does not.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Once;

const REPLIES_SHOWN: usize = 3;
/// A longer reply is truncated.
const BYTES_SHOWN: usize = 2000;

thread_local! {
    /// The port of each server, and the beginning of its reply.
    static LAST: RefCell<VecDeque<(u16, Vec<u8>)>> = const { RefCell::new(VecDeque::new()) };
}

/// The beginning of a reply, as the server has sent it.
#[derive(Default)]
pub(crate) struct Excerpt(Vec<u8>);

impl Excerpt {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(&bytes[..bytes.len().min(BYTES_SHOWN - self.0.len())]);
    }

    /// Makes this the last reply of the thread.
    pub(crate) fn remember(self, port: u16) {
        static HOOK: Once = Once::new();
        // A thread that panics cannot change the hook.
        if !std::thread::panicking() {
            HOOK.call_once(|| {
                let usual = std::panic::take_hook();
                std::panic::set_hook(Box::new(move |info| {
                    usual(info);
                    eprint!("{}", describe());
                }));
            });
        }
        LAST.with_borrow_mut(|last| {
            last.truncate(REPLIES_SHOWN - 1);
            last.push_front((port, self.0));
        });
    }
}

/// Returns a line for each of the last replies of this thread, the newest first.
fn describe() -> String {
    let line = |(age, (port, bytes)): (usize, &(u16, Vec<u8>))| {
        let which = if age == 0 { "last" } else { "earlier" };
        format!("{which} reply, from port {port}: {}\n", bytes.escape_ascii())
    };
    LAST.try_with(|last| last.borrow().iter().enumerate().map(line).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_replies_are_shown_first_and_truncated() {
        for (port, reply) in [(1, &b"+a\r\n"[..]), (2, &[b'x'; 3000]), (3, b":1\r\n"), (4, b"-ERR\r\n")] {
            let mut excerpt = Excerpt::default();
            reply.chunks(7).for_each(|part| excerpt.add(part));
            excerpt.remember(port);
        }
        let long = format!("earlier reply, from port 2: {}", "x".repeat(BYTES_SHOWN));
        let expected = [r"last reply, from port 4: -ERR\r\n", r"earlier reply, from port 3: :1\r\n", &long];
        assert_eq!(describe().lines().collect::<Vec<_>>(), expected);
    }
}
