//! The JSON documents of `--data` and `--shapes`.

use crate::error::BenchError;
use crate::script::Script;

/// Returns an order with `items` items of about 100 bytes. Documents with different numbers have different texts.
fn order(number: u64, items: u64) -> String {
    let item = |index: u64| {
        let id = number * items + index;
        let (price, is_gift) = (id * 37 % 10_000, id.is_multiple_of(3));
        format!(
            r#"{{"id":{id},"name":"article number {id:07}","price":{}.{},"gift":{is_gift},"tags":["new","sale"]}}"#,
            price / 100,
            price % 100
        )
    };
    let items: Vec<_> = (0..items).map(item).collect();
    format!(r#"{{"id":{number},"status":"open","visits":0,"items":[{}]}}"#, items.join(","))
}

/// Stores a document of about `kilobytes` at the key `<kilobytes>kb:<number>`.
pub(crate) fn store(s: &mut Script<'_>, kilobytes: u64, number: u64) -> Result<(), BenchError> {
    s.send(&["JSON.SET", &format!("{kilobytes}kb:{number}"), "$", &order(number, kilobytes * 11)])
}

/// Stores a document with a vector of 768 floats.
pub(crate) fn store_embedding(s: &mut Script<'_>, number: u64) -> Result<(), BenchError> {
    let floats: Vec<_> = (0..768).map(|_| f64::from(s.rng.f32()).to_string()).collect();
    let document = format!(r#"{{"id":{number},"vector":[{}]}}"#, floats.join(","));
    s.send(&["JSON.SET", &format!("embedding:{number}"), "$", &document])
}
