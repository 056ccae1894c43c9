//! Lua scripts (EVAL) and function libraries (FCALL).
//!
//! ```text
//!  EVAL, EVALSHA, FCALL ──▶ check flags, lock slots ────────▶ Interpreter (one per thread)
//!                            ▲                                   │ redis.call
//!                            └──── check, lock, call ◀───────────┘
//! ```
//!
//! Start with [`ScriptingState`], which all threads share: it holds the script cache and the function libraries. Each thread
//! that serves clients has its own interpreter, and compiles the scripts that it runs.
//!
//! **Invariant:** only `lua/` depends on Lua. The rest of the server uses the interpreter through
//! [`engine::with`], and the interpreter uses the server through [`engine::ScriptHost`].
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cache;
pub mod engine;
mod flags;
mod libraries;
mod lua;

pub use cache::{Script, ScriptRetention, ScriptSha};
pub use flags::{ScriptFlags, flags_of_script};
pub use libraries::{LIBRARY_LOAD_TIMEOUT_MS, Library, LibrarySet};
pub use lua::key_access::{KeyAccessScope, UNBOUNDED, names_search_command};

use cache::ScriptCache;
use libraries::LibraryRegistry;
use std::sync::Arc;

/// The scripting state shared by all threads.
#[derive(Default)]
pub struct ScriptingState {
    pub cache: ScriptCache,
    pub libraries: LibraryRegistry,
    cjson_of_scripts: lua::cjson::SharedCjsonSettings,
    cjson_of_functions: lua::cjson::SharedCjsonSettings,
}

impl ScriptingState {
    /// SCRIPT FLUSH: removes all scripts, and resets their cjson settings.
    pub fn flush(&self) {
        self.cache.flush();
        self.cjson_of_scripts.reset();
    }

    /// Frees this thread's Lua garbage and its compiled copies of removed scripts. This cannot wait for the next
    /// script, because the thread may not run one for a long time.
    pub fn tidy_thread(&self) {
        engine::with(self, lua::Interpreter::tidy);
    }

    /// Compiles a script and adds it to the cache. The error message has no error code prefix, such as `ERR`.
    pub fn load(&self, body: &[u8], retention: ScriptRetention) -> Result<Arc<Script>, Vec<u8>> {
        let sha = ScriptSha::of(body);
        if let Some(script) = self.cache.get(&sha) {
            if retention == ScriptRetention::Pinned {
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
