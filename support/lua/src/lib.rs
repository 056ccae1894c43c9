//! A Lua 5.1 interpreter without unsafe code.
//!
//! A [`Lua`] is one state: a heap, a stack and the standard libraries. The host limits its memory
//! ([`Lua::set_memory_limit`]) and can abort a script at any point ([`Lua::set_poll`]). The crate never reads clocks or
//! files, and never loads bytecode.
//!
//! # Handles and the collector
//!
//! A [`Value`] refers to an object by a handle, which does not keep the object alive. The garbage collector runs only
//! in [`Lua::collect`] and during function calls, including metamethod calls made by [`Lua::index`]. To keep an object
//! alive across these operations, put it on the stack ([`Lua::push`]) or into a [`Root`].
//!
//! # Errors
//!
//! A failed call leaves its frames on the stack, so the host can see where it failed ([`Lua::frame`]). The host must
//! then remove those frames with [`Lua::unwind`], passing the position that it saved with [`Lua::mark`] before the
//! call.
#![forbid(unsafe_code)]

mod value;
mod meter;
pub mod number;
mod code;
mod heap;
mod compiler;
mod vm;
mod api;
mod patterns;
mod library;
pub mod extensions;
mod analysis;

pub use analysis::{CommandCall, InferredArgument};
pub use heap::roots::Root;
pub use heap::string_hash::StringHashAlgorithm;
pub use heap::strings::StringBytes;
pub use meter::MeteredVec;
pub use value::{Error, Function, Result, Str, Table, Thread, Value, ValueView};
pub use vm::calls::StackMark;
pub use vm::inspect::{FrameInfo, FrameKind};

use std::rc::Rc;

/// A debug hook that is called with the line number before each line runs.
pub type LineHook = Rc<dyn Fn(&mut Lua, u32) -> Result<()>>;

/// A Lua state.
pub struct Lua {
    heap: heap::Heap,
    /// The stack of the running coroutine.
    stack: heap::stack::Stack,
    meter: Rc<meter::ResourceMeter>,
    /// The number of calls and resumed coroutines nested on the Rust stack.
    native_depth: usize,
    /// The maximum number of frames per stack. The limit is increased while an error handler runs.
    frames_max: usize,
    line_hook: Option<LineHook>,
    /// Whether the running hook has replaced or removed itself.
    is_hook_replaced: bool,
    /// A scratch buffer for short concatenations.
    scratch: Vec<u8>,
    /// Scratch space for pattern matching.
    workspace: patterns::MatchScratch,
    random: fastrand::Rng,
}

impl Lua {
    /// Creates a state with the base, coroutine, string, table and math libraries. `seed` is used for string hashing,
    /// and should be random.
    pub fn new(seed: u64) -> Result<Lua> {
        Lua::with_string_hash(seed, StringHashAlgorithm::default())
    }

    /// Like [`Lua::new`], but selects the string hash, which determines `pairs` order.
    pub fn with_string_hash(seed: u64, string_hash: StringHashAlgorithm) -> Result<Lua> {
        let meter = Rc::new(meter::ResourceMeter::new());
        let (heap, stack) = heap::Heap::new(seed, string_hash, &meter)?;
        let mut lua = Lua {
            heap,
            stack,
            workspace: patterns::MatchScratch::new(&meter),
            meter,
            native_depth: 0,
            frames_max: vm::calls::FRAMES_MAX,
            line_hook: None,
            is_hook_replaced: false,
            scratch: Vec::new(),
            random: fastrand::Rng::with_seed(0),
        };
        library::open(&mut lua)?;
        Ok(lua)
    }
}
