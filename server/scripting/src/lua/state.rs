//! Sets up a Lua state, and runs scripts in it.

use super::environment::{self, LuaStateKind};
use super::errors::{self, ScriptErrorReply, SourceLocation};
use super::register::PendingLibrary;
use super::{ErrorText, debug, to_reply};
use crate::KeyAccessScope;
use crate::engine::{ScriptControlFlow, ScriptHost, ScriptInvocation, ScriptOrFunction, ScriptOutcome};
use crate::libraries::FunctionSpec;
use config::Identity;
use lua::{Error, Lua, Result, Root, Str, StringHashAlgorithm, Table, Value, extensions};
use os::work_memory::{LUA, MemoryCharge};
use os::{clock, identity, random};
use protocol::{ArgVec, Argv};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The memory limit of a Lua state. The same limit applies separately to a command's arguments and to the reply.
const MEMORY_MAX_BYTES: usize = 1 << 30;

/// The memory growth since the last collection that triggers a collection right after a run.
const GARBAGE_MAX_BYTES: usize = 16 << 20;

/// A state updates the global Lua memory counter only when its usage has changed by this much.
const COUNT_STEP_BYTES: usize = 4096;

const CANNOT_FAIL: &str = "there is neither a memory limit nor a script to interrupt";

scoped_tls_hkt::scoped_thread_local!(
    /// The server interface for the script running on this thread.
    static mut HOST: for<'a> &'a mut (dyn ScriptHost + 'a)
);

/// Calls `f` with the host. Returns `None` if no script is running, or if called reentrantly.
#[inline]
pub(crate) fn with_host<R>(f: impl FnOnce(&mut dyn ScriptHost) -> R) -> Option<R> {
    HOST.is_set().then(|| HOST.with(|host| f(host)))
}

/// Gives the host a chance to serve other clients or abort the script.
pub(super) fn tick(host: &mut dyn ScriptHost) -> Result<()> {
    match host.tick() {
        ScriptControlFlow::Continue => Ok(()),
        ScriptControlFlow::Abort => Err(Error::Interrupted),
    }
}

/// Applies the memory limit to data that a script builds outside the Lua heap.
#[inline]
pub(crate) fn check_size(bytes: usize) -> Result<()> {
    if bytes > MEMORY_MAX_BYTES { Err(Error::Memory) } else { Ok(()) }
}

/// Frequently used strings, interned in advance. Most are table keys.
pub(super) struct InternedNames {
    pub keys: Str,
    pub argv: Str,
    pub ok: Str,
    pub err: Str,
    pub double: Str,
    pub big_number: Str,
    pub verbatim: Str,
    pub map: Str,
    pub set: Str,
    /// The field that marks an error table as already counted in the error statistics.
    pub counted: Str,
    /// Keeps the strings from being collected.
    _roots: Vec<Root>,
}

impl InternedNames {
    fn new(lua: &mut Lua) -> Result<InternedNames> {
        let mut roots = Vec::new();
        let mut name = |text: &str| lua.string(text.as_bytes()).inspect(|&name| roots.push(lua.root(name)));
        Ok(InternedNames {
            keys: name("KEYS")?,
            argv: name("ARGV")?,
            ok: name("ok")?,
            err: name("err")?,
            double: name("double")?,
            big_number: name("big_number")?,
            verbatim: name("verbatim_string")?,
            map: name("map")?,
            set: name("set")?,
            counted: name("ignore_error_stats_update")?,
            _roots: roots,
        })
    }
}

/// Data shared between a Lua state and its native functions.
pub(super) struct NativeFunctionContext {
    pub names: InternedNames,
    /// The buffer for the arguments of commands.
    pub argv: RefCell<ArgVec>,
    /// The library that is being loaded, if any.
    pub loading: RefCell<Option<PendingLibrary>>,
    /// Whether a garbage collection is in progress between runs. The interpreter calls the poll callback periodically,
    /// even while collecting. When this is set, the callback only serves other clients and does not abort.
    is_tidying: Cell<bool>,
    memory: RefCell<MemoryCharge>,
}

impl NativeFunctionContext {
    fn count_memory(&self, used_bytes: usize) {
        let mut memory = self.memory.borrow_mut();
        if used_bytes.abs_diff(memory.bytes()) >= COUNT_STEP_BYTES {
            memory.set(used_bytes);
        }
    }
}

pub(super) struct LuaState {
    lua: Lua,
    shared: Rc<NativeFunctionContext>,
    pub cjson: super::cjson::LocalCjsonSettings,
    globals: Table,
    /// The globals to expose while a library is loading. `running_fields` is used at all other times.
    loading_fields: Table,
    running_fields: Table,
    /// Keeps the three tables from being collected.
    _roots: [Root; 3],
    /// The lowest memory usage between runs since the last collection, used to estimate garbage.
    least_bytes: usize,
}

impl LuaState {
    pub(super) fn new(purpose: LuaStateKind) -> LuaState {
        LuaState::open(purpose).expect(CANNOT_FAIL)
    }

    fn open(purpose: LuaStateKind) -> Result<LuaState> {
        let string_hash = match identity::own() {
            Identity::Redis => StringHashAlgorithm::Redis,
            Identity::Valkey => StringHashAlgorithm::Valkey,
        };
        let mut lua = Lua::with_string_hash(random::seed(), string_hash)?;
        let shared = Rc::new(NativeFunctionContext {
            names: InternedNames::new(&mut lua)?,
            argv: RefCell::default(),
            loading: RefCell::default(),
            is_tidying: Cell::new(false),
            memory: RefCell::new(LUA.charge(0)),
        });
        let cjson = environment::open(&mut lua, &shared, purpose)?.into();
        let loading_fields = environment::for_loading(&mut lua, &shared)?;
        let running_fields = environment::save_globals(&mut lua)?;
        lua.set_memory_limit(MEMORY_MAX_BYTES);
        let polled = shared.clone();
        lua.set_poll(move |used_bytes| {
            // Lua memory is subtracted from the usage that is compared with `maxmemory`. Keep its counter current
            // during a long script, or other threads would mistake the script's allocations for data and evict keys.
            polled.count_memory(used_bytes);
            if polled.loading.borrow().as_ref().is_some_and(PendingLibrary::is_late) {
                return Err(Error::Interrupted);
            }
            if polled.is_tidying.get() {
                with_host(|host| host.serve_others());
                return Ok(());
            }
            with_host(tick).unwrap_or(Ok(()))
        });
        let globals = lua.globals();
        let _roots = [globals, loading_fields, running_fields].map(|table| lua.root(table));
        Ok(LuaState { lua, shared, cjson, globals, loading_fields, running_fields, _roots, least_bytes: 0 })
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    pub(super) fn count_memory(&self) {
        self.shared.count_memory(self.used_bytes());
    }

    /// Whether these functions can keep a value from one call to the next.
    pub(crate) fn can_keep_state<'a>(&self, functions: impl Iterator<Item = &'a Root>) -> bool {
        self.lua.can_keep_state(functions.filter_map(|function| function.get().as_function()))
    }

    /// Returns a bound on the keys that a script, or each function of a library, can access. Returns `None` if the
    /// analysis fails.
    pub(super) fn reach<'a>(
        &self,
        chunk: Value,
        functions: impl Iterator<Item = &'a Root>,
    ) -> Option<Vec<KeyAccessScope>> {
        let functions: Vec<_> =
            functions.map(|function| function.get().as_function()).collect::<Option<_>>()?;
        self.lua.rate_calls(chunk.as_function()?, &functions, KeyAccessScope::of_call)
    }

    /// Frees all garbage. Requires: no script is running.
    pub(super) fn collect(&mut self) {
        self.shared.is_tidying.set(true);
        // Ignore errors: the next collection frees any remaining garbage.
        let _ = self.lua.collect();
        self.shared.is_tidying.set(false);
        self.least_bytes = self.used_bytes();
    }

    #[inline]
    pub(super) fn may_have_garbage(&mut self, bytes: usize) -> bool {
        self.least_bytes = self.least_bytes.min(self.used_bytes());
        self.used_bytes() - self.least_bytes > bytes.max(self.least_bytes / 2)
    }

    /// Collects garbage if a lot may have accumulated. Returns the memory in use.
    pub(super) fn tidy(&mut self) -> usize {
        if self.may_have_garbage(GARBAGE_MAX_BYTES) {
            self.collect();
        }
        self.used_bytes()
    }

    pub(crate) fn compile(&mut self, code: &[u8], name: &[u8]) -> std::result::Result<Root, ErrorText> {
        match self.lua.load(code, name) {
            Ok(function) => Ok(self.lua.root(function)),
            Err(error) => Err(errors::plain_text(&mut self.lua, error)),
        }
    }

    /// Runs the compiled code of a library. Returns the functions that it registers.
    pub(super) fn load_library(
        &mut self,
        code: Value,
        timeout: Option<Duration>,
    ) -> std::result::Result<Vec<(FunctionSpec, Root)>, ErrorText> {
        self.show_globals(self.loading_fields);
        self.shared
            .loading
            .replace(Some(PendingLibrary::new(timeout.map(|timeout| clock::monotonic() + timeout))));
        let mark = self.lua.mark();
        let result = self.lua.call(code, &[]).map_err(|error| {
            match ScriptErrorReply::of(&mut self.lua, &self.shared.names, error) {
                Ok(error) => error.text,
                Err(Error::Interrupted) => b"ERR FUNCTION LOAD timeout".to_vec(),
                Err(error) => [b"ERR ", &*errors::plain_text(&mut self.lua, error)].concat(),
            }
        });
        self.lua.unwind(mark);
        let loading = self.shared.loading.take();
        self.show_globals(self.running_fields);
        result.map(|_| loading.map(|loading| loading.functions).unwrap_or_default())
    }

    /// Replaces the globals' contents with `fields`. Requires: no script is running, and no library is loading.
    fn show_globals(&mut self, fields: Table) {
        self.lua.set_memory_limit(usize::MAX);
        environment::replace_globals(&mut self.lua, self.running_fields, fields).expect(CANNOT_FAIL);
        self.lua.set_memory_limit(MEMORY_MAX_BYTES);
    }

    /// Runs a script or function, and writes its reply.
    pub(super) fn run(
        &mut self,
        host: &mut dyn ScriptHost,
        function: Value,
        job: &ScriptInvocation<'_>,
    ) -> ScriptOutcome {
        let is_debugged = host.debugger().is_some();
        if is_debugged {
            debug::begin(&mut self.lua, &self.shared, self.globals);
        }
        let mark = self.lua.mark();
        let result = HOST.set(host, || self.call(function, job));
        if is_debugged {
            self.lua.set_line_hook(None);
        }
        let result = result.and_then(|value| to_reply::write(&mut self.lua, &self.shared.names, host, value));
        let ended = match result {
            Ok(()) => ScriptOutcome::Replied,
            Err(error) => HOST.set(host, || self.failure(error, job.code.name())),
        };
        self.lua.unwind(mark);
        self.lua.set_globals(self.globals);
        if let ScriptOrFunction::Script(_) = job.code {
            // Clear KEYS and ARGV. This can fail only if they were never set, in which case there is nothing to clear.
            let _ = self.set_arguments(Value::NIL, Value::NIL);
        }
        if self.may_have_garbage(GARBAGE_MAX_BYTES) {
            HOST.set(host, || self.collect());
        }
        ended
    }

    fn call(&mut self, function: Value, job: &ScriptInvocation<'_>) -> Result<Value> {
        let keys = self.list(job.keys)?;
        let args = self.list(job.args)?;
        let (ScriptOrFunction::Script(_), Some(script)) = (job.code, function.as_function()) else {
            return self.lua.call(function, &[keys, args]);
        };
        self.set_arguments(keys, args)?;
        // Reset the environment, because the script's previous run may have called `setfenv`.
        self.lua.set_environment(script, self.globals);
        self.lua.call(function, &[])
    }

    fn list(&mut self, words: Argv<'_>) -> Result<Value> {
        let list = extensions::list_for(&mut self.lua, words.len())?;
        for (position, word) in words.iter().enumerate() {
            self.lua.charge(1)?;
            let word = self.lua.string(word)?;
            self.lua.raw_set_index(list, position + 1, word)?;
        }
        Ok(list.into())
    }

    /// Sets KEYS and ARGV.
    fn set_arguments(&mut self, keys: Value, args: Value) -> Result<()> {
        let lua = &mut self.lua;
        let names = &self.shared.names;
        let globals = self.globals;
        lua.set_readonly(globals, false);
        let result =
            lua.raw_set(globals, names.keys, keys).and_then(|()| lua.raw_set(globals, names.argv, args));
        lua.set_readonly(globals, true);
        result
    }

    /// Converts the error that ended a run to a `ScriptOutcome`. Requires: the Lua call stack has not been unwound.
    #[cold]
    fn failure(&mut self, error: Error, name: &[u8]) -> ScriptOutcome {
        let lua = &mut self.lua;
        let names = &self.shared.names;
        let place = if error == Error::Interrupted {
            SourceLocation::of_script(lua)
        } else {
            SourceLocation::of_error(lua, 0)
        };
        match ScriptErrorReply::of(lua, names, error) {
            Ok(ScriptErrorReply { mut text, counted }) => {
                if let Some(SourceLocation { source, line }) = place {
                    text.extend(
                        [b" script: ", name, b", on ", &source, format!(":{line}.").as_bytes()].concat(),
                    );
                }
                ScriptOutcome::Failed { text, counted }
            }
            Err(Error::Interrupted) => ScriptOutcome::Aborted { at: place.map(|place| place.to_string()) },
            Err(error) => {
                let text =
                    [b"ERR Error running script ", name, b", ", &errors::plain_text(lua, error)].concat();
                ScriptOutcome::Failed { text, counted: false }
            }
        }
    }
}
