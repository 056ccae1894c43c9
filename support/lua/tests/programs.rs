//! Generates scripts in which strings travel through tables, closures, varargs and library functions into commands.

/// What an expression is meant to be. Some are something else.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Text,
    Table,
    Function,
}

/// In a template, `$s`, `$t` and `$f` are expressions of each [`Kind`], and `$S`, `$T` and `$F` variables. `$k` is the key of a
/// table, `$c` a condition, `$l` a list of values and `$b` a block. `$1` and `$2` are the variables that the template declares.
const TEXTS: &[&str] = &[
    "$T[$k]",
    "$T.a",
    "($t)[1]",
    "$T[1]",
    "$T.b.a",
    "$F($l)",
    "($f)($l)",
    "$T:m($l)",
    "($c and $s or $s)",
    "($s or $s)",
    "($T[$k] or $s)",
    "($s and $s)",
    "(select(2, $l))",
    "(assert($s))",
    "(unpack($t))",
    "table.remove($T)",
    "(select(2, next($t)))",
    "(next($t))",
    "rawget($T, $k)",
    "($s .. $s)",
    "($T + $T)",
    "#$T",
    "tostring($s)",
    "(select(2, pcall($f, $l)))",
    "coroutine.wrap($f)($l)",
    "redis.call($s, $l)",
    "$T($l)",
    "(-$T)",
];
const TABLES: &[&str] = &[
    "{$l}",
    "{$s, $s}",
    "{a = $s, $s}",
    "{[$k] = $s}",
    "{a = $s, b = $t, m = $f}",
    "{$t, $t}",
    "($T.b or $T)",
    "($c and $t or $t)",
    "{unpack($t)}",
    "{pcall($f, $l)}",
    "{[$t] = $s}",
    "(assert($t))",
    "(getmetatable($T) or $T)",
    "setmetatable($t, {__index = $t})",
    "setmetatable($t, {__index = $f, __call = $f, __unm = $f})",
    "setmetatable({}, {__newindex = $t, __add = $f, __concat = $f, __lt = $f})",
];
const FUNCTIONS: &[&str] = &[
    "function($1, $2) $b return $l end",
    "function($1, ...) $b return ... end",
    "function(...) return $F($s, ...) end",
    "function(...) local $1, $2 = ... $b return $s end",
    "function(...) return redis.call($s, ...) end",
    "function(...) $T = arg return arg[1] end",
    "function(...) $T = {...} end",
    "function($1, $2) $S = $2 end",
    "function(t, v) t[$k] = $s return t end",
    "function() return $t end",
    "function($1) error($1, 0) end",
    "($c and $f or $f)",
    "($T.m or $F)",
];
const STATEMENTS: &[&str] = &[
    "redis.call($s, $l)",
    "redis.call('GET', $S)",
    "redis.pcall('GET', $T[$k])",
    "redis.call('GET', $T[1], $T.a)",
    "redis.call($l)",
    "pcall(redis.call, $s, $l)",
    "redis[ARGV[3]]($l)",
    "$S = $s",
    "$S = $S",
    "$T = $t",
    "$F = $f",
    "$S, $S = $l",
    "$T[$k] = $s",
    "$T.a = $s",
    "$T.b = $t",
    "$T.m = $f",
    "$T[1], $S = $S, $T[1]",
    "$F($l)",
    "$F($t, $s)",
    "pcall($f, $l)",
    "pcall(function() $b end)",
    "xpcall(function() $b end, $f)",
    "table.insert($T, $s)",
    "table.insert($T, 1, $s)",
    "table.insert($T, unpack({1, $s}))",
    "table.sort($T)",
    "table.sort($T, $f)",
    "rawset($T, $k, $s)",
    "string.gsub('xy', '.', $f)",
    "table.foreach($T, $f)",
    "if $c then $b else $b end",
    "if $c then $b return $l end",
    "for i = 1, 3 do $b end",
    "for $1 = 1, 2 do $b if $c then break end $b end",
    "for $1, $2 in pairs($t) do $b end",
    "for $1, $2 in ipairs($t) do $b end",
    "for $1, $2 in next, $t do $b end",
    "for $1 in $f, $s, $s do $b break end",
    "do local $1, $2 = $l $b end",
    "do local n = 0 repeat local $1 = $s n = n + 1 $F = function() return $1 end $b until n > 1 end",
    "do local n = 0 while n < 3 do n = n + 1 $b end end",
    "do local co = coroutine.wrap(function($1) $S = coroutine.yield($l) $b end) $S = co($s) co($s) end",
];
const TABLE_KEYS: &[&str] = &[
    "1",
    "2",
    "'a'",
    "'b'",
    "'1'",
    "true",
    "($c)",
    "($c and 'a')",
    "($c and 'a' or 'b')",
    "$S",
    "ARGV[1]",
    "#$T + 1",
];
const CONDITIONS: &[&str] =
    &["#ARGV > 0", "#ARGV > 9", "$S == $S", "not $S", "$T[$k]", "$T == $T", "true", "nil"];
const LISTS: &[&str] =
    &["$s", "$s", "$s, $s", "$S, $S, $S", "unpack($t)", "$s, unpack($T)", "$F($s)", "$s, $F($s, $s)"];

pub(crate) struct Generator {
    rng: fastrand::Rng,
    variables: Vec<(Kind, String)>,
    /// The number of names and constants so far. Each differs from all others, so a wrong flow of one shows.
    names: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Generator {
        Generator { rng: fastrand::Rng::with_seed(seed), variables: Vec::new(), names: 0 }
    }

    /// Returns a script, or a library that registers one function.
    pub(crate) fn program(mut self, is_library: bool) -> String {
        let mut source = String::new();
        let firsts = [
            (Kind::Text, "'first'"),
            (Kind::Table, "{'item', a = 'field'}"),
            (Kind::Function, "function(a) return a end"),
        ];
        for (kind, value) in firsts {
            source += &self.declare(kind, value);
        }
        for kind in [Kind::Text, Kind::Table, Kind::Function] {
            let value = self.expression(kind, 1);
            source += &self.declare(kind, &value);
        }
        if is_library {
            source += "redis.register_function('f', function(KEYS, ARGV)\n";
        }
        for _ in 0..self.rng.usize(2..8) {
            let (depth, is_protected) = (self.rng.usize(1..4), self.rng.bool());
            let statement = self.one_of(STATEMENTS, depth);
            source += &if is_protected {
                format!("pcall(function() {statement} end);\n")
            } else {
                statement + ";\n"
            };
        }
        for (kind, name) in &self.variables {
            let values = match kind {
                Kind::Text => &[""][..],
                Kind::Table => &["[1]", "[2]", ".a", "[true]", "[false]"],
                Kind::Function => &["('last')"],
            };
            for value in values {
                source += &format!("pcall(function() redis.call('{name}', {name}{value}) end)\n");
            }
        }
        source + if is_library { "end)" } else { "" }
    }

    fn name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    fn declare(&mut self, kind: Kind, value: &str) -> String {
        let name = self.name("v");
        self.variables.push((kind, name.clone()));
        format!("local {name} = {value};\n")
    }

    fn variable(&mut self, kind: Kind) -> String {
        let is_any = self.rng.u32(..30) == 0;
        let fitting = Vec::from_iter(self.variables.iter().filter(|(own, _)| is_any || *own == kind));
        fitting[self.rng.usize(..fitting.len())].1.clone()
    }

    fn expression(&mut self, kind: Kind, depth: usize) -> String {
        match (kind, depth > 0 && self.rng.u32(..4) > 0, self.rng.u32(..12)) {
            (Kind::Text, true, 4..) => self.one_of(TEXTS, depth),
            (Kind::Table, true, _) => self.one_of(TABLES, depth),
            (Kind::Function, true, _) => self.one_of(FUNCTIONS, depth),
            (Kind::Text, _, 0..2 | 4..7) => format!("'{}'", self.name("text")),
            (Kind::Text, _, 2) => format!("KEYS[{}]", self.rng.u32(1..4)),
            (Kind::Text, _, 7) => self.name(""),
            (Kind::Table, _, 0..2) => "KEYS".into(),
            (Kind::Table, _, 2) => "ARGV".into(),
            (Kind::Function, _, 0) => "redis.call".into(),
            (Kind::Function, _, 1) => {
                ["unpack", "assert", "pcall", "next", "table.insert"][self.rng.usize(..5)].into()
            }
            _ => self.variable(kind),
        }
    }

    /// Expands a random template.
    fn one_of(&mut self, templates: &[&str], depth: usize) -> String {
        let (template, inner) = (templates[self.rng.usize(..templates.len())], depth.saturating_sub(1));
        let (outer_variables, declared) = (self.variables.len(), [self.name("p"), self.name("p")]);
        let mut parts = template.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (hole, rest) = part.split_at(1);
            text += &match hole {
                "s" => self.expression(Kind::Text, inner),
                "t" => self.expression(Kind::Table, inner),
                "f" => self.expression(Kind::Function, inner),
                "S" => self.variable(Kind::Text),
                "T" => self.variable(Kind::Table),
                "F" => self.variable(Kind::Function),
                "k" => self.one_of(TABLE_KEYS, inner),
                "c" => self.one_of(CONDITIONS, inner),
                "l" => self.one_of(LISTS, depth),
                "b" => self.block(depth),
                _ => {
                    let name = declared[usize::from(hole == "2")].clone();
                    self.variables.push((Kind::Text, name.clone()));
                    name
                }
            };
            text += rest;
        }
        self.variables.truncate(outer_variables);
        text
    }

    fn block(&mut self, depth: usize) -> String {
        let count = if depth == 0 { 0 } else { self.rng.usize(1..3) };
        (0..count).map(|_| self.one_of(STATEMENTS, depth - 1) + "; ").collect()
    }
}
