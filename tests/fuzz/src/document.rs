//! A JSON document as text or CBOR, a line break, and a path: the matches must be usable.

use crate::values;
use json::{CopyMode, EvaluationBudget, Path, SetMode, Value, ValueLocation};
use keyspace::types::json::JsonValue;

/// Returns the parts that are valid.
pub fn parse(input: &[u8]) -> (Option<Value>, Option<Path>) {
    let mut parts = input.rsplitn(2, |&byte| byte == b'\n');
    let (path, document) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    (Value::parse(document).ok().or_else(|| Value::from_cbor(document).ok()), Path::parse(path).ok())
}

pub fn check(input: &[u8]) {
    /// More matches would only make the input slow.
    const MATCHES_MAX: usize = 200;
    let (Some(root), path) = parse(input) else { return };
    let document = JsonValue::from(root);
    values::json(&document);
    let (Some(path), root, text) = (path, document.root(), document.to_text()) else { return };
    let Some(mut locations) =
        path.locate(root, &mut EvaluationBudget::default()).ok().filter(|all| all.len() <= MATCHES_MAX)
    else {
        return;
    };
    assert!(locations.iter().map(|location| root.at(location)).eq(path.select(root).into_iter().map(Some)));

    let mut changed = [(); 3].map(|()| root.clone());
    let new = Value::parse(br#"{"a":null,"b":[1]}"#).expect("it is valid");
    if let Ok(Some(target)) = path.target(root, SetMode::Always, &mut EvaluationBudget::default()) {
        changed[0].set(target.clone(), &new, CopyMode::Separate);
        changed[1].merge(target, &new, CopyMode::Separate);
    }
    ValueLocation::keep_outermost(&mut locations);
    locations.dedup();
    assert!(path.is_root() || locations.iter().all(|location| changed[2].remove(location)));
    changed.into_iter().for_each(|root| values::json(&root.into()));
    assert_eq!(document.to_text(), text);
}
