//! Runs generated scripts with a host that records their commands, and checks that the analysis has predicted each one.

use crate::new_lua;
use crate::programs::Generator;
use balas_lua::{CommandCall, Error, Function, InferredArgument, Lua, Result, Table, Value};
use std::cell::RefCell;
use std::rc::Rc;

const KEYS: [&str; 3] = ["key1", "key2", "key3"];
const ARGUMENTS: [&str; 3] = ["a", "2", "call"];

#[derive(Clone, PartialEq, Debug)]
enum Sent {
    Text(Vec<u8>),
    Number(f64),
}

#[derive(Default)]
struct Record {
    commands: Vec<Vec<Sent>>,
    registered: Vec<Function>,
}

fn list(lua: &mut Lua, texts: &[&str]) -> Result<Table> {
    let table = lua.table(texts.len(), 0)?;
    for (text, index) in texts.iter().zip(1..) {
        let text = lua.string(text.as_bytes())?;
        lua.raw_set_index(table, index, text)?;
    }
    Ok(table)
}

/// Adds the globals of a script. As in a server, they are read-only, and a command takes only strings and numbers.
fn install_host(lua: &mut Lua, record: &Rc<RefCell<Record>>) -> Result<()> {
    let (globals, api) = (lua.globals(), lua.table(0, 3)?);
    lua.set_field(globals, "redis", api)?;
    for name in ["call", "pcall"] {
        let record = record.clone();
        lua.register(api, name, move |lua| {
            let sent = |value: &Value| match value.as_str() {
                Some(text) => Some(Sent::Text(lua.bytes(text).to_vec())),
                None => value.as_number().map(Sent::Number),
            };
            let command: Option<Vec<Sent>> = lua.args().iter().map(sent).collect();
            let commands = &mut record.borrow_mut().commands;
            commands.extend(command.filter(|command| !command.is_empty() && !commands.contains(command)));
            lua.return_bytes(b"reply")
        })?;
    }
    let record = record.clone();
    lua.register(api, "register_function", move |lua| {
        record.borrow_mut().registered.push(lua.check_function(2)?);
        Ok(0)
    })?;
    for (name, texts) in [("KEYS", KEYS), ("ARGV", ARGUMENTS)] {
        let table = list(lua, &texts)?;
        lua.set_field(globals, name, table)?;
    }
    for name in ["redis", "table", "string", "math", "coroutine"] {
        lua.set_readonly(lua.field(globals, name).as_table().unwrap(), true);
    }
    lua.set_readonly(globals, true);
    let mut polls = 0..3;
    lua.set_poll(move |_| polls.next().map(drop).ok_or(Error::Interrupted));
    lua.set_memory_limit(16 << 20);
    Ok(())
}

fn predicts(call: &CommandCall<'_>, command: &[Sent]) -> bool {
    let can_be = |(position, sent): (usize, &Sent)| {
        call.argument(position).any(|argument| match (argument, sent) {
            (InferredArgument::Unknown, _) => true,
            (InferredArgument::Text(text), Sent::Text(sent)) => text == sent,
            (InferredArgument::Number(number), Sent::Number(sent)) => number.to_bits() == sent.to_bits(),
            (InferredArgument::DeclaredKey, Sent::Text(sent)) => {
                KEYS.iter().any(|key| key.as_bytes() == sent)
            }
            _ => false,
        })
    };
    call.exact_count().is_none_or(|count| count == command.len()) && command.iter().enumerate().all(can_be)
}

/// Returns the number of different commands that the program has sent, or 0 if the analysis has no result.
fn check(seed: u64) -> usize {
    let is_library = seed.is_multiple_of(4);
    let source = Generator::new(seed).program(is_library);
    let (mut lua, record) = (new_lua(), Rc::default());
    install_host(&mut lua, &record).unwrap();
    let chunk = lua.load(source.as_bytes(), b"=test").unwrap_or_else(|_| panic!("seed {seed}:\n{source}"));
    let (_root, mark) = (lua.root(chunk), lua.mark());
    // The commands before an error count too.
    let _ = lua.call(chunk, &[]);
    lua.unwind(mark);
    let callbacks = std::mem::take(&mut record.borrow_mut().registered);
    let _roots = Vec::from_iter(callbacks.iter().map(|&callback| lua.root(callback)));
    if let Some(&callback) = callbacks.first() {
        record.borrow_mut().commands.clear();
        let arguments = [KEYS, ARGUMENTS].map(|texts| list(&mut lua, &texts).map(Value::from));
        if let [Ok(keys), Ok(arguments)] = arguments {
            let _ = lua.call(callback, &[keys, arguments]);
        }
    }
    let commands = &record.borrow().commands;
    for command in commands {
        let Some(ratings) = lua.rate_calls(chunk, &callbacks, |call| predicts(call, command)) else {
            return 0;
        };
        assert!(ratings[0], "seed {seed}: {command:?} was not predicted for:\n{source}");
    }
    commands.len()
}

#[test]
fn each_command_of_a_generated_script_is_predicted() {
    let range = std::env::var("BALAS_SEEDS").unwrap_or("0..400".into());
    let (first, end) = range.split_once("..").expect("BALAS_SEEDS is a range");
    let counts = Vec::from_iter((first.parse().unwrap()..end.parse().unwrap()).map(check));
    let checked = counts.iter().filter(|&&count| count > 0).count();
    println!("{checked} of {} scripts have sent {} commands.", counts.len(), counts.iter().sum::<usize>());
    assert!(2 * checked >= counts.len(), "too few scripts are analyzed and send a command");
}

#[test]
fn rows_of_data_in_a_script_do_not_exhaust_the_analysis() {
    let rows = Vec::from_iter((0..5000).map(|row| format!("{{'field{row}', {row}}}"))).join(",");
    let source =
        format!("for _, row in ipairs({{{rows}}}) do redis.call('HSET', KEYS[1], row[1], row[2]) end");
    let mut lua = new_lua();
    let chunk = lua.load(source.as_bytes(), b"=test").unwrap();
    let has_declared_key = |call: &CommandCall<'_>| call.argument(1).eq([InferredArgument::DeclaredKey]);
    assert_eq!(lua.rate_calls(chunk, &[], has_declared_key), Some(vec![true]));
}
