//! The interpreter: Lua 5.1, by mlua.
//!
//! Each thread has one Lua state. `prelude.lua` creates what scripts can access: read-only views of the
//! libraries, and replacements for functions that could bypass the views. A state compiles each script once.
//! Scripts have no globals of their own, so no data passes from one run to the next.
//!
//! **Invariant:** bytecode is never loaded, the garbage collector is stopped while code is compiled, and
//! memory is limited. So the known bugs of this parser and these libraries cannot be used.

mod bridge;
mod collector;
mod convert;
mod debug;
mod errors;
mod libs;
mod numbers;
mod random;
mod stack;
mod strings;

use super::Scripts;
use super::cache::{Script, Sha};
use super::engine::{Code, Engine, Host, Job, RunResult};
use super::libraries::{FunctionSpec, Library};
use bridge::{Bridge, HOST, LimitFromHere, Limited, Loading, compile_chunk};
use convert::{ErrorTable, ReplyWriter};
use foldhash::{HashMap, HashMapExt};
use mlua::{Either, Function, Lua, LuaOptions, StdLib, Table, Value, Variadic};
use protocol::Argv;
use stack::Returned;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The name of the prelude in stack frames.
const PRELUDE_NAME: &str = "=prelude";

/// The memory of all states together is updated when that of this state has changed by this much.
const COUNT_STEP_BYTES: usize = 4096;

/// Up to these limits, a script's keys and arguments are passed one by one instead of as tables.
const FEW_KEYS: usize = 2;
const FEW_ARGS: usize = 16;
const FEW_BYTES: usize = 1024;

/// For up to this many arguments, there is a function with exactly this number of parameters.
const COUNTED_ARGS: usize = 3;

/// The maximum number of compiled scripts in a state, which can hold only 8000 references from Rust. Beyond the
/// limit, all are dropped and compiled again when they are needed.
const COMPILED_MAX: usize = 4000;

/// Whenever so many scripts were compiled, those that the cache has evicted are dropped.
const COMPILED_PER_CHECK: usize = 32;

/// The environment of scripts, or of functions. Both are in the same Lua state.
struct Environment {
    view: Table,
    run_script: Function,
    run_with_few: [FewKeys; FEW_KEYS + 1],
    run_function: Function,
    load_library: Function,
    sweep: Function,
}

/// The functions that run a script with a certain number of keys.
struct FewKeys {
    /// By the number of arguments.
    counted: [Function; COUNTED_ARGS + 1],
    any: Function,
}

impl FewKeys {
    fn with(&self, args: usize) -> &Function {
        self.counted.get(args).unwrap_or(&self.any)
    }
}

pub struct Interpreter {
    lua: Lua,
    bridge: Rc<Bridge>,
    for_scripts: Environment,
    /// Created with the first library.
    for_functions: Option<Environment>,
    libraries: Table,
    scripts: HashMap<Sha, (Compiled, Weak<Script>)>,
    /// The number of scripts that were ever compiled.
    compilations: usize,
    scripts_epoch: u64,
    /// By library id and function name.
    functions: HashMap<u64, HashMap<Vec<u8>, Compiled>>,
    libraries_epoch: u64,
    /// The memory of this state when [`COUNT_STEP_BYTES`] was last exceeded.
    counted_bytes: usize,
}

#[derive(Clone)]
struct Compiled {
    function: Function,
    /// The code can use the `table` library, whose C functions can write into a view.
    reaches_tables: bool,
}

impl Interpreter {
    pub fn new() -> Interpreter {
        Self::make().expect("a fresh Lua state has memory enough for the prelude")
    }

    fn make() -> mlua::Result<Interpreter> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        let bridge = Rc::new(Bridge::new(&lua)?);
        let libraries = libs::all(&lua)?;
        let for_scripts = Environment::new(&lua, &bridge, &libraries, "script")?;
        bridge.install_hook(&lua)?;
        bridge.collector.pace(&lua);
        Ok(Interpreter {
            lua,
            bridge,
            for_scripts,
            for_functions: None,
            libraries,
            scripts: HashMap::new(),
            compilations: 0,
            scripts_epoch: 0,
            functions: HashMap::new(),
            libraries_epoch: 0,
            counted_bytes: 0,
        })
    }

    /// Compiles a script, unless this state has done it before.
    fn compile_once(&mut self, script: &Arc<Script>) -> Result<(), Vec<u8>> {
        if self.scripts.contains_key(&script.sha) {
            return Ok(());
        }
        self.compilations += 1;
        if self.compilations.is_multiple_of(COMPILED_PER_CHECK) {
            self.scripts.retain(|_, (_, source)| source.strong_count() > 0);
        }
        if self.scripts.len() >= COMPILED_MAX {
            self.scripts.clear();
        }
        let function = compile_chunk(&self.lua, script.code(), "@user_script", self.for_scripts.view.clone());
        let function = function.map_err(|error| {
            format!("Error compiling script (new function): {}", errors::plain_text(&error)).into_bytes()
        })?;
        let reaches_tables = reaches_tables(script.code());
        self.scripts.insert(script.sha, (Compiled { function, reaches_tables }, Arc::downgrade(script)));
        Ok(())
    }

    /// Runs a library's code. Returns the functions that it registers.
    fn load_code(
        &mut self,
        code: &[u8],
        timeout_ms: Option<u64>,
    ) -> Result<Vec<(FunctionSpec, Function)>, Vec<u8>> {
        let environment = match self.for_functions.take() {
            Some(environment) => environment,
            None => Environment::new(&self.lua, &self.bridge, &self.libraries, "function")
                .map_err(|error| errors::plain_text(&error).into_bytes())?,
        };
        let environment = &*self.for_functions.insert(environment);
        let function = compile_chunk(&self.lua, code, "@user_function", environment.view.clone());
        let function = function.map_err(|error| {
            format!("Error compiling function: {}", errors::plain_text(&error)).into_bytes()
        })?;
        let deadline = timeout_ms.map(|ms| crate::os::clock::monotonic() + Duration::from_millis(ms));
        *self.bridge.loading.borrow_mut() = Some(Loading { functions: Vec::new(), deadline });
        let result = {
            let _limited = Limited::new(&self.lua);
            environment.load_library.call::<(bool, Value)>(function)
        };
        let loading = self.bridge.loading.borrow_mut().take().unwrap_or_default();
        self.restore_hook();
        let text = match result {
            Ok((true, _)) => return Ok(loading.functions),
            Ok((false, Value::Table(error))) => ErrorTable::read(&error, &self.bridge.names).text,
            Ok((false, Value::String(text))) => [b"ERR ", &*text.as_bytes()].concat(),
            Ok(_) => b"ERR".to_vec(),
            Err(error) => errors::plain_text(&error).into_bytes(),
        };
        Err([b"Error registering functions: ", &text[..]].concat())
    }

    fn function(&mut self, library: &Arc<Library>, name: &[u8]) -> Result<Compiled, Vec<u8>> {
        if !self.functions.contains_key(&library.id) {
            let loaded = self.load_code(library.code(), None)?;
            let reaches_tables = reaches_tables(library.code());
            let by_name = loaded
                .into_iter()
                .map(|(spec, function)| (spec.name, Compiled { function, reaches_tables }))
                .collect();
            self.functions.insert(library.id, by_name);
        }
        let found = self.functions.get(&library.id).and_then(|functions| functions.get(name));
        found.cloned().ok_or_else(|| b"Function not found".to_vec())
    }

    fn restore_hook(&self) {
        if self.bridge.is_ending.get() {
            // Setting a hook fails only if no memory is left, and then the next run fails too.
            let _ = self.bridge.install_hook(&self.lua);
        }
    }

    fn array(&self, args: Argv<'_>) -> mlua::Result<Table> {
        let table = self.lua.create_table_with_capacity(args.len(), 0)?;
        args.iter().try_for_each(|arg| table.raw_push(self.lua.create_string(arg)?))?;
        Ok(table)
    }

    /// Returns the keys and arguments as separate values, if there are few. Lua then creates the tables,
    /// which is faster than a handle for each string. The last value sets the memory limit.
    fn few<'a>(job: &Job<'a>) -> Option<Variadic<Either<&'a str, LimitFromHere>>> {
        if job.keys.len() > FEW_KEYS || job.args.len() > FEW_ARGS || matches!(job.code, Code::Function(..)) {
            return None;
        }
        let mut words = Variadic::with_capacity(job.keys.len() + job.args.len() + 1);
        for word in job.keys.iter().chain(job.args.iter()) {
            // Lua accepts any bytes, but mlua passes only a `str` without a handle.
            let text = (word.len() <= FEW_BYTES).then(|| std::str::from_utf8(word).ok()).flatten()?;
            words.push(Either::Left(text));
        }
        words.push(Either::Right(LimitFromHere));
        Some(words)
    }

    fn run_job(&mut self, host: &mut dyn Host, job: &Job<'_>) -> Result<RunResult, Vec<u8>> {
        let of_library;
        let (function, sweeps, name) = match job.code {
            Code::Script(script) => {
                self.compile_once(script)?;
                let (compiled, _) = &self.scripts[&script.sha];
                (&compiled.function, compiled.reaches_tables, script.sha.as_bytes())
            }
            Code::Function(library, name) => {
                of_library = self.function(library, name)?;
                (&of_library.function, of_library.reaches_tables, name)
            }
        };
        let (environment, run) = match (job.code, &self.for_functions) {
            (Code::Function(..), Some(environment)) => (environment, &environment.run_function),
            _ => (&self.for_scripts, &self.for_scripts.run_script),
        };
        let is_debugged = host.debugger().is_some();
        let result = (|| {
            if let (Some(words), false) = (Self::few(job), is_debugged) {
                let _limited = Limited::soon(&self.lua);
                let run = environment.run_with_few[job.keys.len()].with(job.args.len());
                return HOST.set(host, || run.call::<(bool, Returned)>((function, words)));
            }
            let (keys, args) = (self.array(job.keys)?, self.array(job.args)?);
            let _limited = Limited::new(&self.lua);
            if is_debugged {
                self.bridge.install_line_hook(&self.lua, environment.view.clone())?;
            }
            HOST.set(host, || run.call::<(bool, Returned)>((function, keys, args)))
        })();
        let aborted = self.bridge.is_ending.get();
        if is_debugged {
            let _ = self.bridge.install_hook(&self.lua);
        }
        self.restore_hook();
        if sweeps {
            let _ = environment.sweep.call::<()>(());
        }
        if aborted {
            return Ok(RunResult::Aborted { at: self.bridge.ended_at.take() });
        }
        let ended = match result {
            Ok((true, Returned::Text(text))) => {
                host.writer().bulk(&text);
                RunResult::Replied
            }
            Ok((true, Returned::Value(value))) => self.write_reply(host, value),
            // Reading the error can call functions of the script, which must be stoppable too.
            Ok((false, Returned::Value(Value::Table(error)))) => {
                HOST.set(host, || self.script_error(&error, name))
            }
            Ok((false, Returned::Value(Value::String(text)))) => execution_failure(name, &text.as_bytes()),
            Ok((false, Returned::Text(text))) => execution_failure(name, &text),
            Ok((false, Returned::Value(_))) => execution_failure(name, b"execution failure"),
            Err(error) => RunResult::Failed {
                text: [b"ERR Error running script ", name, b", ", errors::plain_text(&error).as_bytes()]
                    .concat(),
                counted: false,
            },
        };
        self.restore_hook();
        Ok(ended)
    }

    fn write_reply(&self, host: &mut dyn Host, value: Value) -> RunResult {
        let script_resp = host.resp();
        let mut reply = host.writer();
        let start = reply.out.len();
        let mut writer = ReplyWriter {
            names: &self.bridge.names,
            reply: &mut reply,
            script_resp,
            uncounted: Vec::new(),
            has_error: false,
        };
        let result = writer.value(value, 0);
        let (uncounted, has_error) = (std::mem::take(&mut writer.uncounted), writer.has_error);
        match result {
            Ok(()) => {
                if has_error {
                    host.count_errors(uncounted);
                }
                RunResult::Replied
            }
            Err(error) => {
                host.writer().out.truncate(start);
                RunResult::Failed {
                    text: [b"ERR ", errors::plain_text(&error).as_bytes()].concat(),
                    counted: false,
                }
            }
        }
    }

    fn script_error(&self, error: &Table, name: &[u8]) -> RunResult {
        let error = ErrorTable::read(error, &self.bridge.names);
        let mut text = error.text;
        if let (Some(source), Some(line)) = (&error.source, &error.line) {
            text.extend([b" script: ", name, b", on ", source, b":", line, b"."].concat());
        }
        RunResult::Failed { text, counted: error.counted }
    }
}

fn execution_failure(name: &[u8], text: &[u8]) -> RunResult {
    const SHOWN_BYTES: usize = 100;
    let text = &text[..text.len().min(SHOWN_BYTES)];
    RunResult::Failed { text: [b"ERR Error running script ", name, b", ", text].concat(), counted: false }
}

impl Engine for Interpreter {
    fn compile(&mut self, script: &Arc<Script>) -> Result<(), Vec<u8>> {
        self.compile_once(script)
    }

    fn load(&mut self, code: &[u8], timeout_ms: Option<u64>) -> Result<Vec<FunctionSpec>, Vec<u8>> {
        let loaded = self.load_code(code, timeout_ms)?;
        Ok(loaded.into_iter().map(|(spec, _)| spec).collect())
    }

    fn run(&mut self, host: &mut dyn Host, job: &Job<'_>) -> RunResult {
        let ended = self.run_job(host, job);
        self.bridge.collector.tidy(&self.lua);
        ended.unwrap_or_else(|text| RunResult::Failed { text: [b"ERR ", &text[..]].concat(), counted: false })
    }

    fn catch_up(&mut self, scripts: &Scripts) {
        let (cached, libraries) = (scripts.cache.epoch(), scripts.libraries.epoch());
        if cached != self.scripts_epoch {
            self.scripts_epoch = cached;
            self.scripts.clear();
            let _ = self.lua.gc_collect();
        }
        if libraries != self.libraries_epoch {
            self.libraries_epoch = libraries;
            let set = scripts.libraries.current();
            self.functions.retain(|id, _| set.iter().any(|library| library.id == *id));
            let _ = self.lua.gc_collect();
        }
        let bytes = self.lua.used_memory();
        if bytes.abs_diff(self.counted_bytes) < COUNT_STEP_BYTES {
            return;
        }
        // Wraps around if the memory has shrunk, which `fetch_add` reverses.
        let grown = (bytes as u64).wrapping_sub(self.counted_bytes as u64);
        scripts.vm_bytes.fetch_add(grown, std::sync::atomic::Ordering::Relaxed);
        self.counted_bytes = bytes;
    }
}

impl Environment {
    fn new(lua: &Lua, bridge: &Rc<Bridge>, libraries: &Table, kind: &str) -> mlua::Result<Environment> {
        let prelude = lua.load(include_str!("prelude.lua")).set_name(PRELUDE_NAME).into_function()?;
        let environment: Table = prelude.call((bridge.table(lua)?, lua.globals(), libraries, kind))?;
        let runner: Function = environment.get("runner")?;
        let few = |keys: usize| -> mlua::Result<FewKeys> {
            let counted = |args: usize| runner.call((keys, args));
            Ok(FewKeys {
                counted: [counted(0)?, counted(1)?, counted(2)?, counted(3)?],
                any: runner.call(keys)?,
            })
        };
        Ok(Environment {
            view: environment.get("view")?,
            run_script: environment.get("run_script")?,
            run_with_few: [few(0)?, few(1)?, few(2)?],
            run_function: environment.get("run_function")?,
            load_library: environment.get("load_library")?,
            sweep: environment.get("sweep")?,
        })
    }
}

/// Whether code can access the `table` library, by its name, or by functions that list the globals or compile text.
fn reaches_tables(code: &[u8]) -> bool {
    [&b"table"[..], b"_G", b"env", b"pairs", b"next", b"load"]
        .iter()
        .any(|word| memchr::memmem::find(code, word).is_some())
}
