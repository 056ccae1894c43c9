//! Emulates how Valkey's JSON.SET writes through JSON Pointers (RFC 6901). The use of pointers affects the result in
//! two cases: when an earlier write changes a match's parent, and when a new member's name contains `/` or `~`.

use super::Error;
use crate::path::{EvaluationBudget, ValueLocation};
use crate::value::{JsonValueView, Number, ShapeBuilder, Value};

/// Resolves `location` as a JSON Pointer in a document that has changed since the location was found. Unlike a
/// location, a pointer does not distinguish the name `"0"` from the index 0.
pub(super) fn resolve(root: &Value, location: &ValueLocation) -> Option<ValueLocation> {
    let mut value = root.view();
    let mut edges = Vec::new();
    for edge in &location.0 {
        let token = match edge.view() {
            JsonValueView::Number(Number::Int(index)) => index.to_string(),
            name => name.as_str()?.to_owned(),
        };
        (value, edges) = match value {
            JsonValueView::Array(array) => {
                let index = index_of(&token)?;
                (array.get(index)?, [edges, vec![Number::from(index as u64).into()]].concat())
            }
            _ => (value.as_object()?.get(token.as_bytes())?, [edges, vec![token.as_str().into()]].concat()),
        };
    }
    Some(ValueLocation(edges))
}

/// Splits a new member's name into pointer tokens. Valkey does not escape the name, so each `/` starts another level.
/// Returns `None` if the name is not a valid pointer, in which case Valkey writes nothing.
pub(super) fn tokens(name: &str) -> Option<Vec<String>> {
    let is_valid = name.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']));
    is_valid.then(|| name.split('/').map(|token| token.replace("~1", "/").replace("~0", "~")).collect())
}

/// Stores `new` at the path given by `tokens`. An intermediate value of the wrong type is replaced by a container.
pub(super) fn create(
    place: &mut Value,
    tokens: &[String],
    new: &Value,
    budget: &mut EvaluationBudget,
) -> Result<(), Error> {
    let Some((token, rest)) = tokens.split_first() else {
        *place = new.clone();
        return Ok(());
    };
    let len = place.view().as_array().map(|array| array.len());
    let index = if token == "-" { len } else { index_of(token) };
    let created = match index.filter(|_| place.view().as_object().is_none()) {
        Some(index) => {
            let (len, nulls) = (len.unwrap_or(0), (index + 1).saturating_sub(len.unwrap_or(0)));
            budget.matches.spend(nulls)?;
            if len == 0 {
                *place = Value::EMPTY_ARRAY;
            }
            place.splice(len..len, &vec![Value::NULL; nulls]);
            place.update_element(index, |element| create(element, rest, new, budget))
        }
        None => {
            if place.view().as_object().is_none() {
                *place = Value::EMPTY_OBJECT;
            }
            if place.view().as_object().is_some_and(|object| object.get(token.as_bytes()).is_none()) {
                let mut names = ShapeBuilder::default();
                names.push(token.as_bytes());
                place.add_members(&names.0, &mut [Value::NULL]);
            }
            place.update_member(token.as_bytes(), |member| create(member, rest, new, budget))
        }
    };
    created.unwrap_or(Ok(()))
}

fn index_of(token: &str) -> Option<usize> {
    let index = token.parse::<u32>().ok().filter(|&index| index < u32::MAX && index.to_string() == token)?;
    Some(index as usize)
}
