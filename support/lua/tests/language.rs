//! Results and errors are those of Redis' Lua.

use crate::{new_lua, outcome};

/// Each case is a chunk, and a line that begins with `--> ` and has its outcome in the Lua of Redis 7.2.
const CASES: &str = include_str!("language.txt");

#[test]
fn chunks_have_the_outcomes_of_redis() {
    let (mut source, mut count) = (String::new(), 0);
    for line in CASES.lines() {
        match line.strip_prefix("--> ") {
            Some(expected) => {
                assert_eq!(outcome(&mut new_lua(), source.trim()), expected, "{source}");
                source.clear();
                count += 1;
            }
            None => source += &format!("{line}\n"),
        }
    }
    assert!(count > 0 && source.is_empty(), "the last case has no outcome");
}

#[test]
fn the_compiler_has_the_limits_of_lua() {
    let names = |count: usize| (0..count).map(|number| format!("v{number}")).collect::<Vec<_>>().join(",");
    for (source, error) in [
        (format!("local {}", names(201)), "main function has more than 200 local variables"),
        (format!("local {0} return function() return {{{0}}} end", names(61)), "more than 60 upvalues"),
        (format!("f({})", names(250)), "function or expression too complex near"),
        (format!("{} = 1", names(300)), "variables in assignment"),
        (format!("while x do {} end", "x=1 ".repeat(70_000)), "control structure too long near"),
        (format!("return {}", "(".repeat(300)), "chunk has too many syntax levels"),
    ] {
        let outcome = outcome(&mut new_lua(), &source);
        assert!(outcome.starts_with("error: test:1: ") && outcome.contains(error), "{outcome}");
    }
}
