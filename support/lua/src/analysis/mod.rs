//! Static analysis that finds all commands that a script can call, and their possible arguments.
//!
//! The analysis uses abstract interpretation. At each instruction, every register has a [set](sets) of possible values.
//! Captured variables, table contents (per constructor) and function parameters are flow-insensitive: their sets apply
//! to the whole script. All functions are [walked](walk) repeatedly until no set grows.
//!
//! A value *escapes* if it reaches code that the analysis does not model: metamethods and most library functions. An
//! escaped table may contain anything, and an escaped function may be called with any arguments.
//!
//! **Invariant:** the result covers every command call in every possible execution. The analysis gives up if
//! `redis.call` itself escapes, or if the script uses a global such as `_G` through which it could reach `redis.call`
//! indirectly.

mod builtins;
mod sets;
mod walk;

use crate::Lua;
use crate::code::{Prototype, UpvalueSource};
use crate::heap::objects::FunctionData;
use crate::value::{Function, Str};
use foldhash::HashMap;
use sets::{AbstractValue, SetInterner, ValueList, ValueSet};
use std::ptr;

/// A possible value of a command argument. Values that `redis.call` rejects are omitted.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum InferredArgument<'l> {
    Text(&'l [u8]),
    Number(f64),
    /// One of the keys that the caller has declared.
    DeclaredKey,
    Unknown,
}

/// A call site of `redis.call` or `redis.pcall`.
pub struct CommandCall<'a> {
    analysis: &'a ScriptAnalysis<'a>,
    arguments: &'a ValueList,
}

impl CommandCall<'_> {
    /// Returns the number of arguments, including the command name, if that number is fixed.
    pub fn exact_count(&self) -> Option<usize> {
        self.arguments.is_exact.then_some(self.arguments.first.len())
    }

    /// Returns the position from which all remaining arguments share one set of possible values, as the results of a
    /// trailing `unpack(KEYS)` do.
    pub fn uniform_from(&self) -> usize {
        self.arguments.first.len()
    }

    /// Returns an argument's possible values. The command name is at position 0.
    pub fn argument(&self, position: usize) -> impl Iterator<Item = InferredArgument<'_>> {
        self.analysis.sets.atoms(self.arguments.get(position)).iter().filter_map(|&atom| match atom {
            AbstractValue::Text(text) => Some(InferredArgument::Text(self.analysis.lua.bytes(Str(text)))),
            AbstractValue::Number(bits) => Some(InferredArgument::Number(f64::from_bits(bits))),
            AbstractValue::DeclaredKey => Some(InferredArgument::DeclaredKey),
            AbstractValue::Unknown => Some(InferredArgument::Unknown),
            AbstractValue::Table(_) | AbstractValue::Function(_) | AbstractValue::Builtin(_) => None,
        })
    }
}

impl Lua {
    /// Analyzes a script, or a library and its registered `callbacks`. For the script or for each callback, returns the
    /// maximum of `rate` over all reachable command calls. Returns `None` if the calls cannot be determined.
    ///
    /// Requires: the globals and the tables in them are read-only.
    pub fn rate_calls<R: Ord + Copy + Default>(
        &self,
        chunk: Function,
        callbacks: &[Function],
        rate: impl Fn(&CommandCall<'_>) -> R,
    ) -> Option<Vec<R>> {
        let code_of = |function: Function| match &self.heap.functions[function.0] {
            FunctionData::Lua(closure) => Some(&*closure.prototype),
            _ => None,
        };
        let mut analysis = ScriptAnalysis::new(self, code_of(chunk)?);
        let by_code: HashMap<_, _> =
            analysis.functions.iter().map(|function| ptr::from_ref(function.code)).zip(0..).collect();
        let find = |&callback| by_code.get(&ptr::from_ref(code_of(callback)?)).copied();
        let entries: Vec<usize> = callbacks.iter().map(find).collect::<Option<_>>()?;
        analysis.solve(&entries)?;
        let highest = |function: &FunctionFacts<'_>| {
            let calls = function.commands.iter();
            calls.map(|arguments| rate(&CommandCall { analysis: &analysis, arguments })).max()
        };
        let own = analysis.functions.iter().map(|function| highest(function).unwrap_or_default()).collect();
        let ratings = analysis.with_callees(own)?;
        let entries = if entries.is_empty() { &[CHUNK][..] } else { &entries };
        Some(entries.iter().map(|&entry| ratings[entry]).collect())
    }
}

/// The index of the outermost function.
const CHUNK: usize = 0;
/// The index of the `KEYS` table.
const KEYS: usize = 0;

/// A captured variable, identified by the index of its declaring function and its register in that function.
type CapturedVariable = (usize, usize);

struct FunctionFacts<'l> {
    code: &'l Prototype,
    /// The index of the first nested function. Its siblings follow consecutively.
    first_child: usize,
    upvalues: Vec<CapturedVariable>,
    /// The possible arguments, or `None` if the function is never called.
    parameters: Option<ValueList>,
    results: ValueList,
    has_escaped: bool,
    /// The register state at each jump target.
    at_targets: HashMap<usize, Vec<walk::AbstractRegister>>,
    /// Each table constructor's instruction position and table index.
    constructors: Vec<(usize, usize)>,
    /// The indexes of the functions that this function may call.
    callees: Vec<usize>,
    /// The argument list of each command call in this function.
    commands: Vec<ValueList>,
}

#[derive(Default)]
struct TableFacts {
    /// The values stored under each constant string key, by string handle.
    named: HashMap<u32, ValueSet>,
    /// The values that were stored under any other key.
    unnamed: ValueSet,
    all: ValueSet,
    has_escaped: bool,
}

struct ScriptAnalysis<'l> {
    lua: &'l Lua,
    sets: SetInterner,
    functions: Vec<FunctionFacts<'l>>,
    tables: Vec<TableFacts>,
    variables: HashMap<CapturedVariable, ValueSet>,
}

impl<'l> ScriptAnalysis<'l> {
    fn new(lua: &'l Lua, chunk: &'l Prototype) -> ScriptAnalysis<'l> {
        let facts = |code, upvalues| FunctionFacts {
            code,
            first_child: 0,
            upvalues,
            parameters: None,
            results: ValueList::default(),
            has_escaped: false,
            at_targets: HashMap::default(),
            constructors: Vec::new(),
            callees: Vec::new(),
            commands: Vec::new(),
        };
        let mut functions = vec![facts(chunk, Vec::new())];
        let mut parent = CHUNK;
        while let Some(&FunctionFacts { code, .. }) = functions.get(parent) {
            functions[parent].first_child = functions.len();
            for child in &code.children {
                let upvalues = child.captures.iter().map(|capture| match capture.origin {
                    UpvalueSource::Register(register) => (parent, usize::from(register)),
                    UpvalueSource::Upvalue(at) => functions[parent].upvalues[usize::from(at)],
                });
                functions.push(facts(child, upvalues.collect()));
            }
            parent += 1;
        }
        functions[CHUNK].parameters = Some(ValueList::default());
        let keys = TableFacts {
            unnamed: ValueSet::DECLARED_KEY,
            all: ValueSet::DECLARED_KEY,
            ..TableFacts::default()
        };
        ScriptAnalysis {
            lua,
            sets: SetInterner::new(),
            functions,
            tables: vec![keys],
            variables: HashMap::default(),
        }
    }

    /// Walks all functions until a fixed point is reached. `callbacks` are modeled as being called by the host with two
    /// arguments: the declared keys and the remaining arguments.
    fn solve(&mut self, callbacks: &[usize]) -> Option<()> {
        for &callback in callbacks {
            let arguments = ValueList::of([self.sets.single(AbstractValue::Table(KEYS)), ValueSet::UNKNOWN]);
            self.pass(callback, &arguments);
        }
        loop {
            self.sets.has_grown = false;
            (0..self.functions.len()).try_for_each(|function| self.walk(function))?;
            if !self.sets.has_grown {
                return Some(());
            }
        }
    }

    /// Raises each function's rating (see `Lua::rate_calls`) to the highest rating among the functions that it may
    /// call. Escaped functions count as callees of every function, because unmodeled code can call them at any time.
    fn with_callees<R: Ord + Copy>(&mut self, mut ratings: Vec<R>) -> Option<Vec<R>> {
        loop {
            let escaped = self.functions.iter().zip(&ratings).filter(|(function, _)| function.has_escaped);
            let of_escaped = escaped.map(|(_, &rating)| rating).max();
            let mut is_raised = false;
            for (at, function) in self.functions.iter().enumerate() {
                self.sets.spend(1 + function.callees.len())?;
                let highest = function.callees.iter().map(|&callee| ratings[callee]).max().max(of_escaped);
                if let Some(highest) = highest.filter(|&highest| highest > ratings[at]) {
                    (ratings[at], is_raised) = (highest, true);
                }
            }
            if !is_raised {
                return Some(ratings);
            }
        }
    }

    /// Records that a function can be called with these arguments.
    fn pass(&mut self, function: usize, arguments: &ValueList) {
        let parameters = &mut self.functions[function].parameters;
        self.sets.has_grown |= parameters.is_none();
        self.sets.grow_list(parameters.get_or_insert_default(), arguments);
    }

    /// Models a call from the function `caller` to any value in `callee`, and returns the possible results.
    fn call(&mut self, caller: usize, callee: ValueSet, arguments: &ValueList) -> Option<ValueList> {
        let mut results = ValueList::default();
        for atom in self.sets.each(callee)? {
            self.sets.spend(arguments.first.len())?;
            let more = match atom {
                AbstractValue::Function(function) => {
                    self.pass(function, arguments);
                    self.functions[caller].callees.push(function);
                    self.functions[function].results.clone()
                }
                AbstractValue::Builtin(builtin) => self.call_builtin(caller, builtin, arguments)?,
                _ => self.call_unknown(arguments)?,
            };
            results = self.sets.union_of_lists(&results, &more);
        }
        Some(results)
    }

    fn call_unknown(&mut self, arguments: &ValueList) -> Option<ValueList> {
        self.escape_all(arguments).map(|()| ValueList::any_number_of(ValueSet::UNKNOWN))
    }

    fn escape_all(&mut self, values: &ValueList) -> Option<()> {
        values.first.iter().chain([&values.rest]).try_for_each(|&value| self.escape(value))
    }

    /// Marks values as escaped. The next walk propagates this to table contents and function results.
    fn escape(&mut self, values: ValueSet) -> Option<()> {
        for atom in self.sets.each(values)? {
            let has_escaped = match atom {
                AbstractValue::Table(table) => &mut self.tables[table].has_escaped,
                AbstractValue::Function(function) => {
                    self.pass(function, &ValueList::any_number_of(ValueSet::UNKNOWN));
                    &mut self.functions[function].has_escaped
                }
                AbstractValue::Builtin(builtin) if builtin.leads_to_commands() => return None,
                _ => continue,
            };
            self.sets.has_grown |= !std::mem::replace(has_escaped, true);
        }
        Some(())
    }

    /// Returns the possible values of `tables[name]`. If `name` is `None`, the key is unknown.
    fn load(&mut self, tables: ValueSet, name: Option<Str>) -> Option<ValueSet> {
        let mut found = ValueSet::EMPTY;
        for atom in self.sets.each(tables)? {
            let more = match atom {
                AbstractValue::Table(table) => match (&self.tables[table], name) {
                    (TableFacts { has_escaped: true, .. }, _) => ValueSet::UNKNOWN,
                    (TableFacts { named, unnamed, .. }, Some(name)) => {
                        self.sets.union(*unnamed, named.get(&name.0).copied().unwrap_or_default())
                    }
                    (TableFacts { all, .. }, None) => *all,
                },
                AbstractValue::Builtin(builtin) => self.field_of_builtin(builtin, name),
                _ => ValueSet::UNKNOWN,
            };
            found = self.sets.union(found, more);
        }
        Some(found)
    }

    /// Records `tables[name] = value`. If `name` is `None`, the key is unknown.
    fn store(&mut self, tables: ValueSet, name: Option<Str>, value: ValueSet) -> Option<()> {
        for atom in self.sets.each(tables)? {
            match atom {
                AbstractValue::Table(table) if !self.tables[table].has_escaped => {
                    let TableFacts { named, unnamed, all, .. } = &mut self.tables[table];
                    self.sets.grow(name.map_or(unnamed, |name| named.entry(name.0).or_default()), value);
                    self.sets.grow(all, value);
                }
                _ => self.escape(value)?,
            }
        }
        Some(())
    }
}
