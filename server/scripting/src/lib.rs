//! Scripts and functions.
//!
//! ```text
//!  EVAL, EVALSHA, FCALL ──▶ Run: check flags, lock slots  ──▶ Interpreter (one per thread)
//!                            ▲                                   │ redis.call
//!                            └──── check, lock, call ◀───────────┘
//! ```
//!
//! [`Scripts`] is shared by all threads: the cache of scripts by SHA1, the function libraries, and the list
//! of slow scripts. Each thread that serves clients has its own interpreter, and compiles the scripts that it runs.
//!
//! **Invariant:** only `lua/` depends on Lua. The rest of the server uses the interpreter through
//! [`engine::with`], and the interpreter uses the server through [`engine::Host`].
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cache;
pub mod engine;
mod flags;
mod libraries;
mod lua;

pub use cache::{Retention, Script, Sha};
pub use flags::{ScriptFlags, flags_of_script};
pub use libraries::{LIBRARY_LOAD_TIMEOUT_MS, Library, LibrarySet};
pub use lua::reach::{Reach, UNBOUNDED, names_search_command};

use cache::ScriptCache;
use libraries::Libraries;
use std::sync::Arc;

/// The state about scripts that all threads share.
#[derive(Default)]
pub struct Scripts {
    pub cache: ScriptCache,
    pub libraries: Libraries,
    cjson_of_scripts: lua::cjson::CommonSettings,
    cjson_of_functions: lua::cjson::CommonSettings,
}

impl Scripts {
    /// SCRIPT FLUSH: forgets all scripts, and what they have set.
    pub fn flush(&self) {
        self.cache.flush();
        self.cjson_of_scripts.reset();
    }

    /// Frees the garbage and the removed scripts of this thread, which may not run another script for long.
    pub fn tidy_thread(&self) {
        engine::with(self, lua::Interpreter::tidy);
    }

    /// Compiles a script and adds it to the cache. The error has no error code yet.
    pub fn load(&self, body: &[u8], retention: Retention) -> Result<Arc<Script>, Vec<u8>> {
        let sha = Sha::of(body);
        if let Some(script) = self.cache.get(&sha) {
            if retention == Retention::Pinned {
                self.cache.add(script.clone(), retention);
            }
            return Ok(script);
        }
        let script = Arc::new(Script::new(body, sha)?);
        engine::with(self, |engine| engine.compile(&script))?;
        self.cache.add(script.clone(), retention);
        Ok(script)
    }
}
