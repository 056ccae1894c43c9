//! The time series commands of Redis 8.

mod add;
mod by_label;
mod create;
mod joined;
mod links;
mod propagation;
mod read;
mod rules;
mod tail;

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use command_table::Command;
use keyspace::Ref;
use keyspace::types::time_series::TimeSeriesValue;
use protocol::Argv;
use series::SyntaxError;

const NO_KEY: ReplyError = ReplyError::of(ErrorKind::State, "ERR TSDB: the key does not exist");
const WRONG_TYPE: ReplyError =
    ReplyError::of(ErrorKind::State, "ERR WRONGTYPE Operation against a key holding the wrong kind of value");

impl TypeCommands for TimeSeriesValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[
        create::COMMANDS,
        add::COMMANDS,
        rules::COMMANDS,
        read::COMMANDS,
        joined::COMMANDS,
        tail::COMMANDS,
        by_label::COMMANDS,
    ];
    const EVENTS: EventClasses = EventClasses::MODULE;
    const DIGEST_NUMBER: u32 = 5;

    fn prepare_rename(cx: &mut Cx<'_>, from: &[u8], to: &[u8]) -> HandlerResult {
        links::rename(cx, from, to)
    }

    fn reaches_other_locks<'a>(cx: &Cx<'_>, calls: impl Iterator<Item = (&'a Command, Argv<'a>)>) -> bool {
        links::reaches_other_locks(cx, calls)
    }
}

fn refusal(cx: &Cx<'_>, error: SyntaxError) -> ReplyError {
    match error {
        SyntaxError::Arity => ReplyError::arity(cx.name()),
        SyntaxError::Text(text) => ReplyError::fixed(text),
    }
}

fn series_of(entry: Option<&Entry>) -> Result<Ref<'_, TimeSeriesValue>, ReplyError> {
    entry.ok_or(NO_KEY)?.collection().ok_or(WRONG_TYPE)
}

/// Changes a series that the command has looked up.
fn edit<R>(
    cx: &mut Cx<'_>,
    key: &[u8],
    change: impl FnOnce(&mut TimeSeriesValue) -> R,
) -> Result<R, ReplyError> {
    Ok(change(&mut *cx.keys.typed_mut::<TimeSeriesValue>(key)?.ok_or(NO_KEY)?))
}
