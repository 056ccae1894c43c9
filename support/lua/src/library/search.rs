//! `string.find`, `match`, `gmatch` and `gsub`.

use crate::Lua;
use crate::meter::MeteredVec;
use crate::patterns::{Capture, MatchError, Pattern, find_byte, find_text, is_plain};
use crate::value::{Error, Result, Value, ValueView};
use std::ops::Range;

/// Resolves a 1-based string position, which counts from the end if negative. Positions before the start become 0.
#[inline]
pub(super) fn position(position: i64, len: usize) -> usize {
    (if position < 0 { position + len as i64 + 1 } else { position }).max(0) as usize
}

fn raise(lua: &mut Lua, failure: MatchError) -> Error {
    match failure {
        MatchError::Pattern(problem) => lua.error(problem),
        MatchError::Halted(error) => error,
    }
}

/// A successful match. Its captures are stored in `lua.workspace`, and remain valid until the next search.
struct PatternMatch<'a> {
    subject: &'a [u8],
    range: Range<usize>,
}

fn search<'a>(
    lua: &mut Lua,
    subject: &'a [u8],
    pattern: Pattern<'_>,
    from: usize,
) -> Result<Option<PatternMatch<'a>>> {
    match pattern.find(subject, from, &mut lua.workspace, &lua.meter) {
        Ok(range) => Ok(range.map(|range| PatternMatch { subject, range })),
        Err(failure) => Err(raise(lua, failure)),
    }
}

impl PatternMatch<'_> {
    /// Returns capture `index`. The inner result is `Ok(text)` for an ordinary capture, and `Err(position)` for a
    /// position capture. If the pattern has no captures, index 0 is the whole match.
    fn capture(&self, lua: &mut Lua, index: usize) -> Result<std::result::Result<&[u8], Value>> {
        match lua.workspace.captures().get(index) {
            Some(&Capture::Closed { start, end }) => Ok(Ok(&self.subject[start..end])),
            Some(&Capture::Position(at)) => Ok(Err((at + 1).into())),
            Some(Capture::Open { .. }) => Err(lua.error("unfinished capture")),
            None if index == 0 => Ok(Ok(self.text())),
            None => Err(lua.error("invalid capture index")),
        }
    }

    fn text(&self) -> &[u8] {
        &self.subject[self.range.clone()]
    }

    fn capture_value(&self, lua: &mut Lua, index: usize) -> Result<Value> {
        self.capture(lua, index)?.map_or_else(Ok, |text| lua.string(text).map(Value::from))
    }

    /// Pushes the captures, and returns how many values it pushed. If `min` is 1 and there are no captures, pushes the
    /// whole match instead.
    fn push_captures(&self, lua: &mut Lua, min: usize) -> Result<usize> {
        let count = lua.workspace.captures().len().max(min);
        for index in 0..count {
            let value = self.capture_value(lua, index)?;
            lua.push(value)?;
        }
        Ok(count)
    }
}

fn parse<'a>(lua: &mut Lua, pattern: &'a [u8], can_be_anchored: bool) -> Result<Pattern<'a>> {
    Pattern::new(pattern, can_be_anchored, &lua.meter).map_err(|failure| raise(lua, failure))
}

/// Returns the offset at which to start searching, from the optional third argument.
fn start(lua: &mut Lua, len: usize) -> Result<usize> {
    Ok(position(lua.opt_integer(3, 1)?, len).saturating_sub(1).min(len))
}

pub(super) fn find(lua: &mut Lua) -> Result<usize> {
    let subject = lua.check_text(1)?;
    let pattern = lua.check_text(2)?;
    let from = start(lua, subject.len())?;
    if lua.arg(4).is_truthy() || is_plain(&lua.meter, &pattern)? {
        return match find_text(&lua.meter, &pattern, &subject[from..])? {
            Some(at) => lua.return_values(&[(from + at + 1).into(), (from + at + pattern.len()).into()]),
            None => lua.return_value(Value::NIL),
        };
    }
    let pattern = parse(lua, &pattern, true)?;
    let Some(found) = search(lua, &subject, pattern, from)? else { return lua.return_value(Value::NIL) };
    Ok(lua.return_values(&[(found.range.start + 1).into(), found.range.end.into()])?
        + found.push_captures(lua, 0)?)
}

pub(super) fn first_match(lua: &mut Lua) -> Result<usize> {
    let subject = lua.check_text(1)?;
    let pattern = lua.check_text(2)?;
    let from = start(lua, subject.len())?;
    let pattern = parse(lua, &pattern, true)?;
    match search(lua, &subject, pattern, from)? {
        Some(found) => found.push_captures(lua, 1),
        None => lua.return_value(Value::NIL),
    }
}

pub(super) fn gmatch(lua: &mut Lua) -> Result<usize> {
    let state = [lua.check_str(1)?.into(), lua.check_str(2)?.into(), 0.0.into()];
    let iterator = lua.function_with_state(next_match, &state)?;
    lua.return_value(iterator)
}

/// The iterator of `gmatch`. Its state is the subject, the pattern, and the offset of the next search.
fn next_match(lua: &mut Lua) -> Result<usize> {
    let state = lua.state();
    let (Some(subject), Some(pattern), from) = (state[0].as_str(), state[1].as_str(), state[2].float())
    else {
        return Ok(0);
    };
    let subject = lua.text(subject);
    let pattern = lua.text(pattern);
    let pattern = parse(lua, &pattern, false)?;
    let Some(found) = search(lua, &subject, pattern, from as usize)? else { return Ok(0) };
    lua.state()[2] = (found.range.end + usize::from(found.range.is_empty())).into();
    found.push_captures(lua, 1)
}

pub(super) fn gsub(lua: &mut Lua) -> Result<usize> {
    let subject = lua.check_text(1)?;
    let pattern = lua.check_text(2)?;
    let max = lua.opt_int(4, (subject.len() + 1).min(i32::MAX as usize) as i32)?;
    let template = match lua.arg(3).view() {
        ValueView::Number(_) | ValueView::Str(_) => Some(lua.check_text(3)?),
        ValueView::Table(_) | ValueView::Function(_) => None,
        _ => return Err(lua.arg_error(3, "string/function/table expected")),
    };
    let pattern = parse(lua, &pattern, true)?;
    let max = max.clamp(0, if pattern.is_anchored { 1 } else { i32::MAX }) as usize;
    // `subject[..copied]` has been processed. After an empty match, the next search starts one byte later.
    let mut out = lua.buffer();
    let mut copied = 0;
    let mut from = 0;
    let mut count = 0;
    while count < max
        && let Some(found) = search(lua, &subject, pattern, from)?
    {
        count += 1;
        out.extend(&subject[copied..found.range.start])?;
        match &template {
            Some(template) => append_template(lua, &mut out, template, &found)?,
            None => append_lookup(lua, &mut out, &found)?,
        }
        copied = found.range.end;
        from = copied + usize::from(found.range.is_empty());
    }
    if count == 0 {
        return lua.return_values(&[lua.arg(1), 0.0.into()]);
    }
    out.extend(&subject[copied..])?;
    Ok(lua.return_buffer(out)? + lua.return_value(count)?)
}

/// Appends a replacement string, expanding `%0` to the match and `%1` to `%9` to its captures.
fn append_template(
    lua: &mut Lua,
    out: &mut MeteredVec,
    mut template: &[u8],
    found: &PatternMatch<'_>,
) -> Result<()> {
    while let Some(percent) = find_byte(&lua.meter, b'%', template)? {
        out.extend(&template[..percent])?;
        // A trailing `%` produces a NUL. This matches Lua 5.1, which reads the C string's terminator.
        let escaped = template.get(percent + 1).copied().unwrap_or(0);
        template = template.get(percent + 2..).unwrap_or_default();
        match escaped {
            b'0' => out.extend(found.text())?,
            b'1'..=b'9' => match found.capture(lua, usize::from(escaped - b'1'))? {
                Ok(text) => out.extend(text)?,
                Err(position) => _ = lua.append(out, position)?,
            },
            other => out.push(other)?,
        }
    }
    out.extend(template)
}

/// Appends the replacement for a match when the third argument is a function or table.
fn append_lookup(lua: &mut Lua, out: &mut MeteredVec, found: &PatternMatch<'_>) -> Result<()> {
    let source = lua.arg(3);
    let value = if source.as_function().is_some() {
        let start = lua.top();
        lua.push(source)?;
        found.push_captures(lua, 1)?;
        lua.call_at(start, Some(1))?;
        lua.pop()
    } else {
        let key = found.capture_value(lua, 0)?;
        lua.index(source, key)?
    };
    if !value.is_truthy() {
        out.extend(found.text())
    } else if lua.append(out, value)? {
        Ok(())
    } else {
        Err(lua.error(format!("invalid replacement value (a {})", value.type_name())))
    }
}
