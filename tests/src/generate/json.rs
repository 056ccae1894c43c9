//! Random JSON documents, and commands with the paths of Valkey.

use fastrand::Rng;

pub const KEYS: [&str; 3] = ["{j}a", "{j}b", "{j}c"];
const NAMES: [&str; 8] = ["a", "b", "c", "a", "b", "größe", "0", "x/y"];
const SCALARS: [&str; 12] =
    ["null", "true", "false", "0", "1", "2", "-7", "1.5", "2.0", "9007199254740993", "\"\"", "\"text\""];
const INDICES: [&str; 7] = ["0", "0", "1", "2", "-1", "-2", "5"];

pub struct JsonGenerator(Rng);

impl JsonGenerator {
    pub fn new(seed: u64) -> JsonGenerator {
        JsonGenerator(Rng::with_seed(seed))
    }

    fn pick(&mut self, all: &[&str]) -> String {
        all[self.0.usize(..all.len())].to_owned()
    }

    fn value(&mut self, levels: u32) -> String {
        if levels == 0 || self.0.u8(..3) == 0 { self.pick(&SCALARS) } else { self.container(levels) }
    }

    fn container(&mut self, levels: u32) -> String {
        let (is_array, len) = (self.0.u8(..5) < 2, self.0.usize(..6));
        let child = |_| match self.value(levels - 1) {
            value if is_array => value,
            value => format!("\"{}\":{value}", self.pick(&NAMES)),
        };
        let children = Vec::from_iter((0..len).map(child)).join(",");
        if is_array { format!("[{children}]") } else { format!("{{{children}}}") }
    }

    /// Returns a command that gives a key a new document.
    pub fn reset(&mut self, key: &str) -> Vec<String> {
        vec!["JSON.SET".into(), key.into(), "$".into(), self.container(3)]
    }

    fn test(&mut self) -> String {
        let (name, index) = (self.pick(&NAMES), self.pick(&INDICES));
        let operator = self.pick(&["==", "!=", "<", "<=", " > ", ">="]);
        let operand =
            if self.0.u8(..8) == 0 { self.pick(&["$.a", "$[0]", "'text'"]) } else { self.pick(&SCALARS) };
        match self.0.u8(..12) {
            0 | 1 => format!("@.{name}"),
            2 | 3 => format!("@{operator}{operand}"),
            4 => format!("{operand}{operator}@['{name}']"),
            5 => format!("@.{name}[{index}]{operator}{operand}"),
            6 => format!("@.{name}[?(@{operator}{operand})]"),
            7 => format!("{} || {}", self.test(), self.test()),
            8 => format!("({})&&{}", self.test(), self.test()),
            _ => format!("@.{name}{operator}{operand}"),
        }
    }

    fn step(&mut self, may_descend: bool) -> String {
        let (name, index, other) = (self.pick(&NAMES), self.pick(&INDICES), self.pick(&INDICES));
        match self.0.u8(..20) {
            0 => format!("[\"{name}\"]"),
            1 => format!("['{name}', '{}']", self.pick(&NAMES)),
            2 | 3 => format!("[{index}]"),
            4 => format!("[{index},{other}]"),
            5 => format!("[{index}:{other}{}]", self.pick(&["", ":2", ":-1"])),
            6 => self.pick(&["[:]", "[1:]", "[:-1]", "[::2]"]),
            7..11 => self.pick(&[".*", "[*]"]),
            11 | 12 => format!("[?({})]", self.test()),
            13 | 14 if may_descend => format!("..{}", self.pick(&[&name, "*", "[0]"])),
            _ => format!(".{name}"),
        }
    }

    /// Some paths have a stray character.
    fn path(&mut self, may_descend: bool) -> String {
        let steps: String =
            (0..[0, 1, 1, 1, 2, 2, 2, 3][self.0.usize(..8)]).map(|_| self.step(may_descend)).collect();
        let mut path = match self.0.u8(..4) {
            0 if steps.is_empty() => ".".to_owned(),
            0 => steps,
            _ => format!("${steps}"),
        };
        let at = self.0.usize(1..=path.len());
        if self.0.u8(..25) == 0 && path.is_char_boundary(at) {
            path.insert_str(at, &self.pick(&["]", "[", "$", "*", ",", "-", ")", "~"]));
        }
        path
    }

    /// Where the result of Valkey is undefined for matches within each other, the path has no `..`.
    pub fn write(&mut self) -> Vec<String> {
        let (key, index, other) = (self.pick(&KEYS), self.pick(&INDICES), self.pick(&INDICES));
        let (value, number) = (self.value(2), self.pick(&["1", "-3", "0.5", "2.0", "9223372036854775807"]));
        let (name, may_descend, rest) = match self.0.u8(..20) {
            0..3 => return self.reset(&key),
            3 if self.0.bool() => return vec!["PEXPIREAT".into(), key, "9999999999999".into()],
            3..6 => ("SET", true, vec![value]),
            6 => ("SET", true, vec![value, self.pick(&["NX", "XX"])]),
            7 => ("MSET", true, vec![value, self.pick(&KEYS), self.path(true), self.value(1)]),
            8..11 => ("DEL", true, vec![]),
            11 => ("CLEAR", false, vec![]),
            12 => ("NUMINCRBY", true, vec![number]),
            13 => ("NUMMULTBY", true, vec![number]),
            14 => ("TOGGLE", true, vec![]),
            15 => ("STRAPPEND", true, vec!["\"é\"".into()]),
            16 => ("ARRAPPEND", false, vec![value]),
            17 => ("ARRINSERT", false, vec![index, value]),
            18 => ("ARRPOP", false, vec![index]),
            _ => ("ARRTRIM", false, vec![index, other]),
        };
        [format!("JSON.{name}"), key, self.path(may_descend)].into_iter().chain(rest).collect()
    }

    pub fn read(&mut self) -> Vec<String> {
        let (key, path) = (self.pick(&KEYS), self.path(true));
        let (name, rest) = match self.0.u8(..8) {
            0 => ("GET".into(), vec![path, self.path(true)]),
            1 => ("MGET".into(), vec![self.pick(&KEYS), path]),
            2 => {
                ("ARRINDEX".into(), vec![path, self.pick(&SCALARS), self.pick(&INDICES), self.pick(&INDICES)])
            }
            // With several matches of the older dialect, Valkey sends a reply for each.
            3 if path.starts_with('$') => ("RESP".into(), vec![path]),
            _ => (self.pick(&["GET", "GET", "TYPE", "STRLEN", "ARRLEN", "OBJLEN", "OBJKEYS"]), vec![path]),
        };
        [format!("JSON.{name}"), key].into_iter().chain(rest).collect()
    }
}
