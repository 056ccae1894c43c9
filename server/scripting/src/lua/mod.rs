//! Runs scripts and functions with the `lua` crate.
//!
//! Each thread has two lazily created Lua states: one for scripts and one for functions. A state compiles each script
//! or library once.
//!
//! **Invariant:** every table that exists before a run is read-only, except for the tables that a function's own
//! library has created. So no Lua value carries over between scripts. As in Redis, the cjson settings and the
//! `math.random` seed do carry over, including to other threads.

pub(crate) mod cjson;
mod debug;
mod environment;
mod errors;
mod from_reply;
pub(crate) mod key_access;
mod redis;
mod register;
mod state;
mod to_reply;

use crate::ScriptingState;
use crate::cache::{Script, ScriptSha};
use crate::engine::{LoadedLibrary, ScriptHost, ScriptInvocation, ScriptOrFunction, ScriptOutcome};
use crate::libraries::{FunctionSpec, Library};
use environment::LuaStateKind;
use foldhash::HashMap;
use key_access::KeyAccessScope;
use lua::{Root, Value};
use state::LuaState;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// If a Lua state uses more memory than this, all its compiled scripts are dropped, to be recompiled on demand.
const COMPILED_MAX_BYTES: usize = 256 << 20;

/// The minimum number of compilations between sweeps that drop the compiled code of scripts evicted from the script
/// cache. The interval is an eighth of the number of compiled scripts, if that is larger.
const EVICTED_MIN: usize = 32;

/// The amount of garbage that the once-a-second cleanup tolerates.
const KEPT_GARBAGE_BYTES: usize = 512 << 10;

/// An error message without a leading error code such as `ERR`.
type ErrorText = Vec<u8>;

/// The Lua states of one thread.
#[derive(Default)]
pub struct Interpreter {
    scripts: Option<ScriptRuntime>,
    functions: Option<FunctionRuntime>,
    scripts_epoch: u64,
    libraries_epoch: u64,
}

struct ScriptRuntime {
    state: LuaState,
    compiled: HashMap<ScriptSha, (Root, Weak<Script>)>,
    /// The size of `compiled` at which evicted scripts are next pruned.
    next_check: usize,
}

struct FunctionRuntime {
    state: LuaState,
    /// The compiled functions, keyed by library ID and then by function name.
    compiled: HashMap<u64, HashMap<Vec<u8>, Root>>,
}

impl ScriptRuntime {
    /// Returns a script's compiled Lua function, compiling it on first use in this state.
    fn function(&mut self, script: &Arc<Script>) -> Result<Value, ErrorText> {
        match self.compiled.get(&script.sha) {
            Some((function, _)) => Ok(function.get()),
            None => self.compile(script),
        }
    }

    #[cold]
    fn compile(&mut self, script: &Arc<Script>) -> Result<Value, ErrorText> {
        if self.compiled.len() >= self.next_check {
            self.compiled.retain(|_, (_, source)| source.strong_count() > 0);
            self.next_check = self.compiled.len() + EVICTED_MIN.max(self.compiled.len() / 8);
        }
        if self.state.tidy() > COMPILED_MAX_BYTES {
            self.compiled.clear();
            self.state.collect();
        }
        let function = self.state.compile(script.code(), b"@user_script");
        let function =
            function.map_err(|text| [b"Error compiling script (new function): ", &*text].concat())?;
        let value = function.get();
        self.compiled.insert(script.sha, (function, Arc::downgrade(script)));
        Ok(value)
    }
}

impl FunctionRuntime {
    fn compile(&mut self, code: &[u8]) -> Result<Root, ErrorText> {
        self.state.tidy();
        self.state
            .compile(code, b"@user_function")
            .map_err(|text| [b"Error compiling function: ", &*text].concat())
    }

    /// Runs a library's code. Returns the functions that it registers.
    fn load(
        &mut self,
        library: &Root,
        timeout: Option<Duration>,
    ) -> Result<Vec<(FunctionSpec, Root)>, ErrorText> {
        let functions = self.state.load_library(library.get(), timeout);
        functions.map_err(|text| [b"Error registering functions: ", &*text].concat())
    }

    /// Returns a library function, first loading the library if this state has not done so. Loading cannot be
    /// interrupted here, which is acceptable because the same code has already finished within the FUNCTION LOAD
    /// timeout.
    fn function(&mut self, library: &Library, name: &[u8]) -> Result<Value, ErrorText> {
        if !self.compiled.contains_key(&library.id) {
            let functions = self.compile(library.code()).and_then(|chunk| self.load(&chunk, None))?;
            let by_name = functions.into_iter().map(|(spec, function)| (spec.name, function));
            self.compiled.insert(library.id, by_name.collect());
        }
        let found = self.compiled.get(&library.id).and_then(|functions| functions.get(name));
        found.map(Root::get).ok_or_else(|| b"Function not found".to_vec())
    }
}

impl Interpreter {
    fn for_scripts(&mut self) -> &mut ScriptRuntime {
        self.scripts.get_or_insert_with(|| ScriptRuntime {
            state: LuaState::new(LuaStateKind::Scripts),
            compiled: HashMap::default(),
            next_check: EVICTED_MIN,
        })
    }

    fn for_functions(&mut self) -> &mut FunctionRuntime {
        self.functions.get_or_insert_with(|| FunctionRuntime {
            state: LuaState::new(LuaStateKind::Functions),
            compiled: HashMap::default(),
        })
    }

    /// Drops the compiled code of scripts and libraries that have been removed.
    pub(crate) fn catch_up(&mut self, scripts: &ScriptingState) {
        let scripts_epoch = scripts.cache.epoch();
        let libraries_epoch = scripts.libraries.epoch();
        if scripts_epoch != self.scripts_epoch {
            self.scripts_epoch = scripts_epoch;
            self.scripts = None;
        }
        if libraries_epoch != self.libraries_epoch {
            self.libraries_epoch = libraries_epoch;
            let Some(functions) = &mut self.functions else { return };
            let libraries = scripts.libraries.current();
            let before = functions.compiled.len();
            let kept = libraries.iter().filter_map(|library| functions.compiled.remove_entry(&library.id));
            functions.compiled = kept.take(before).collect();
            if functions.compiled.len() < before {
                functions.state.collect();
            }
        }
    }

    fn states(&mut self) -> impl Iterator<Item = &mut LuaState> {
        let of_scripts = self.scripts.iter_mut().map(|scripts| &mut scripts.state);
        of_scripts.chain(self.functions.iter_mut().map(|functions| &mut functions.state))
    }

    pub(crate) fn count_memory(&mut self) {
        self.states().for_each(|state| state.count_memory());
    }

    pub(crate) fn tidy(&mut self) {
        for state in self.states() {
            if state.may_have_garbage(KEPT_GARBAGE_BYTES) {
                state.collect();
            }
        }
    }

    /// Compiles a script and analyzes which keys it can access. On failure, returns a message without an error code.
    pub(crate) fn compile(&mut self, script: &Arc<Script>) -> Result<(), ErrorText> {
        let scripts = self.for_scripts();
        let chunk = scripts.function(script)?;
        let proven = scripts.state.reach(chunk, std::iter::empty());
        script.reach.get_or_init(|| proven.map_or(KeyAccessScope::Everything, |reach| reach[0]));
        Ok(())
    }

    /// Runs a library's code and returns the functions that it registers.
    pub fn load(&mut self, code: &[u8], timeout_ms: Option<u64>) -> Result<LoadedLibrary, ErrorText> {
        let loader = self.for_functions();
        let chunk = loader.compile(code)?;
        let mut functions = loader.load(&chunk, timeout_ms.map(Duration::from_millis))?;
        let keeps_state = loader.state.can_keep_state(functions.iter().map(|(_, function)| function));
        let proven = loader.state.reach(chunk.get(), functions.iter().map(|(_, function)| function));
        for ((spec, _), reach) in functions.iter_mut().zip(proven.unwrap_or_default()) {
            // A stateful library may have stored a key name from an earlier call, so it can access undeclared keys.
            spec.reach = if keeps_state { reach.max(KeyAccessScope::NamedKeys) } else { reach };
        }
        Ok(LoadedLibrary { functions: functions.into_iter().map(|(spec, _)| spec).collect(), keeps_state })
    }

    /// Runs a script or function.
    pub fn run(
        &mut self,
        common: &ScriptingState,
        host: &mut dyn ScriptHost,
        job: &ScriptInvocation<'_>,
    ) -> ScriptOutcome {
        let (function, state, cjson) = match job.code {
            ScriptOrFunction::Script(script) => {
                let scripts = self.for_scripts();
                (scripts.function(script), &mut scripts.state, &common.cjson_of_scripts)
            }
            ScriptOrFunction::Function(library, name) => {
                let functions = self.for_functions();
                (functions.function(library, name), &mut functions.state, &common.cjson_of_functions)
            }
        };
        match function {
            Ok(function) => {
                state.cjson.catch_up(cjson);
                let ended = state.run(host, function, job);
                state.cjson.share_changes(cjson);
                lua::extensions::share_random_seed();
                ended
            }
            Err(text) => ScriptOutcome::Failed { text: [b"ERR ", &*text].concat(), counted: false },
        }
    }
}
