//! The interfaces between the interpreter and the rest of the server.

use crate::ScriptingState;
use crate::cache::Script;
use crate::libraries::{FunctionSpec, Library};
use crate::lua::Interpreter;
use protocol::{Argv, ReplyError, ReplyWriter, RespVersion};
use session::Debugger;
use std::cell::RefCell;
use std::sync::Arc;

/// How a run ended.
pub enum ScriptOutcome {
    /// The reply has been written.
    Replied,
    /// The script failed. `text` has no leading `-`. If `counted` is set, the error statistics already include the
    /// error.
    Failed { text: Vec<u8>, counted: bool },
    /// The host ended the run ([`ScriptControlFlow::Abort`]) while the script was at this `chunk:line`.
    Aborted { at: Option<String> },
}

/// The code to run, with KEYS and ARGV.
pub struct ScriptInvocation<'a> {
    pub code: ScriptOrFunction<'a>,
    pub keys: Argv<'a>,
    pub args: Argv<'a>,
}

#[derive(Clone, Copy)]
pub enum ScriptOrFunction<'a> {
    Script(&'a Arc<Script>),
    Function(&'a Arc<Library>, &'a [u8]),
}

impl<'a> ScriptOrFunction<'a> {
    /// Returns the SHA1 of a script or the name of a function.
    pub fn name(self) -> &'a [u8] {
        match self {
            ScriptOrFunction::Script(script) => script.sha.as_bytes(),
            ScriptOrFunction::Function(_, name) => name,
        }
    }
}

/// The result of running a library's code.
pub struct LoadedLibrary {
    pub functions: Vec<FunctionSpec>,
    /// Whether the functions can keep state in the Lua interpreter between calls.
    pub keeps_state: bool,
}

/// Whether a script may continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptControlFlow {
    Continue,
    Abort,
}

/// The result of a command that a script has called.
pub enum RedisCallOutcome {
    /// The reply is in [`ScriptHost::reply`] until [`ScriptHost::forget_reply`] is called.
    Replied,
    /// The command was rejected without running. The message has no error code prefix, and the error has already been
    /// counted in the statistics.
    Refused(&'static str),
    RefusedBy(Vec<u8>),
    /// The script must end.
    Abort,
}

/// The server operations that the interpreter can invoke on behalf of a script.
pub trait ScriptHost {
    fn call(&mut self, argv: Argv<'_>) -> RedisCallOutcome;
    /// Returns the reply of the last command.
    fn reply(&self) -> &[u8];
    fn forget_reply(&mut self);
    /// Lets the host abort a running script. Called roughly once per millisecond, or more often.
    fn tick(&mut self) -> ScriptControlFlow;
    /// Serves other clients if the script is slow. Called instead of `tick` while a finished script's garbage is
    /// collected.
    fn serve_others(&mut self);
    /// Returns the writer for the script's reply to its client.
    fn writer(&mut self) -> ReplyWriter<'_>;
    /// Whether the script's reply can grow by `bytes` without exceeding the client's output buffer limit.
    fn has_room_for(&mut self, bytes: usize) -> bool;
    /// `redis.setresp`: sets the protocol version of the command replies that the script receives.
    fn set_resp(&mut self, resp: RespVersion);
    fn resp(&self) -> RespVersion;
    /// `redis.set_repl`: selects whether subsequent writes go to the AOF and to replicas.
    fn set_propagated(&mut self, aof: bool, replicas: bool);
    /// Updates the error statistics for a run whose reply contains errors. `uncounted` lists the errors that the script
    /// created itself, which have not been counted yet.
    fn count_errors(&mut self, uncounted: Vec<ReplyError>);
    /// Returns the debugging session, if the script is being debugged.
    fn debugger(&mut self) -> Option<&mut Debugger>;
    /// `redis.acl_check_cmd`: returns whether the user may run the command, or `None` if there is no such command.
    fn may_call(&mut self, argv: Argv<'_>) -> Option<bool>;
}

thread_local! {
    static ENGINE: RefCell<Option<Box<Interpreter>>> = const { RefCell::new(None) };
}

/// Calls `f` with this thread's interpreter, which is created when it is first needed.
pub fn with<R>(scripts: &ScriptingState, f: impl FnOnce(&mut Interpreter) -> R) -> R {
    let mut engine = ENGINE.take().unwrap_or_default();
    engine.catch_up(scripts);
    let result = f(&mut engine);
    engine.count_memory();
    ENGINE.set(Some(engine));
    result
}
