//! The static analysis' model of a script's globals, and of the library functions that scripts commonly pass key names
//! to. A value *escapes* if it reaches code that the analysis does not model.

use super::sets::{AbstractValue, ValueList, ValueSet};
use super::{KEYS, ScriptAnalysis};
use crate::value::Str;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Builtin {
    /// The table `redis`.
    Api,
    /// `redis.call` or `redis.pcall`.
    CallCommand,
    /// The table `table`.
    TableLibrary,
    /// The table `cjson` or `cmsgpack`.
    CodecLibrary,
    /// A function that does not modify, call or return its arguments, such as `type`. It may invoke an argument's
    /// metamethod, but that needs no modeling: the table already escaped when it was passed to `setmetatable`.
    Inspect,
    Assert,
    Insert,
    Next,
    Pairs,
    ProtectedCall,
    Remove,
    Sort,
    Unpack,
}

impl Builtin {
    pub(super) fn leads_to_commands(self) -> bool {
        matches!(self, Builtin::Api | Builtin::CallCommand)
    }
}

impl ScriptAnalysis<'_> {
    /// Returns a global's possible values, or `None` if using that global makes analysis impossible, as with `_G`,
    /// `getfenv`, `setfenv` and `loadstring`.
    pub(super) fn global(&mut self, name: Str) -> Option<ValueSet> {
        let builtin = match self.lua.bytes(name) {
            b"KEYS" => return Some(self.sets.single(AbstractValue::Table(KEYS))),
            b"redis" | b"server" => Builtin::Api,
            b"table" => Builtin::TableLibrary,
            b"cjson" | b"cmsgpack" => Builtin::CodecLibrary,
            b"type" | b"tonumber" | b"tostring" | b"rawequal" => Builtin::Inspect,
            b"assert" => Builtin::Assert,
            b"next" => Builtin::Next,
            b"pairs" | b"ipairs" => Builtin::Pairs,
            b"pcall" => Builtin::ProtectedCall,
            b"unpack" => Builtin::Unpack,
            b"ARGV" | b"_VERSION" | b"bit" | b"collectgarbage" | b"coroutine" | b"error" | b"gcinfo"
            | b"getmetatable" | b"math" | b"os" | b"rawget" | b"rawset" | b"select" | b"setmetatable"
            | b"string" | b"struct" | b"xpcall" => return Some(ValueSet::UNKNOWN),
            // Reading an undefined global raises an error, so it yields no value.
            _ if self.lua.raw_get(self.lua.globals(), name).is_nil() => return Some(ValueSet::EMPTY),
            _ => return None,
        };
        Some(self.sets.single(AbstractValue::Builtin(builtin)))
    }

    pub(super) fn field_of_builtin(&mut self, table: Builtin, name: Option<Str>) -> ValueSet {
        let builtin = match (table, name.map(|name| self.lua.bytes(name))) {
            (Builtin::Api, None) => {
                let call = self.sets.single(AbstractValue::Builtin(Builtin::CallCommand));
                return self.sets.union(call, ValueSet::UNKNOWN);
            }
            (Builtin::Api, Some(b"call" | b"pcall")) => Builtin::CallCommand,
            // A function passed to `redis.register_function` does not escape. The host lists all registered functions
            // when it starts the analysis, which treats each as an entry point.
            (Builtin::Api, Some(b"register_function"))
            | (Builtin::TableLibrary, Some(b"concat" | b"getn" | b"maxn"))
            | (Builtin::CodecLibrary, Some(b"encode" | b"pack")) => Builtin::Inspect,
            (Builtin::TableLibrary, Some(b"insert")) => Builtin::Insert,
            (Builtin::TableLibrary, Some(b"remove")) => Builtin::Remove,
            (Builtin::TableLibrary, Some(b"sort")) => Builtin::Sort,
            _ => return ValueSet::UNKNOWN,
        };
        self.sets.single(AbstractValue::Builtin(builtin))
    }

    pub(super) fn call_builtin(
        &mut self,
        caller: usize,
        builtin: Builtin,
        arguments: &ValueList,
    ) -> Option<ValueList> {
        let first = arguments.get(0);
        Some(match builtin {
            Builtin::CallCommand => {
                self.functions[caller].commands.push(arguments.clone());
                ValueList::of([ValueSet::UNKNOWN])
            }
            Builtin::Inspect => ValueList::of([ValueSet::UNKNOWN]),
            Builtin::Assert => arguments.clone(),
            Builtin::Insert => {
                let has_position = arguments.is_exact && arguments.first.len() == 3;
                let value = self.sets.any_of(&arguments.skip(if has_position { 2 } else { 1 }));
                self.store(first, None, value).map(|()| ValueList::default())?
            }
            // The returned key is unknown. Table keys are not tracked, because any value used as a key is marked as
            // escaped.
            Builtin::Next => ValueList::of([ValueSet::UNKNOWN, self.load(first, None)?]),
            Builtin::Pairs => ValueList::of([
                self.sets.single(AbstractValue::Builtin(Builtin::Next)),
                first,
                ValueSet::UNKNOWN,
            ]),
            Builtin::ProtectedCall if !self.sets.atoms(first).contains(&AbstractValue::Builtin(builtin)) => {
                let results = self.call(caller, first, &arguments.skip(1))?;
                let or_error = self.sets.union_of_lists(&results, &ValueList::of([ValueSet::UNKNOWN]));
                ValueList::of([ValueSet::EMPTY]).followed_by(or_error)
            }
            Builtin::Remove => ValueList::of([self.load(first, None)?]),
            Builtin::Sort if arguments.get(1) == ValueSet::EMPTY => ValueList::default(),
            Builtin::Unpack => ValueList::any_number_of(self.load(first, None)?),
            _ => self.call_unknown(arguments)?,
        })
    }
}
