//! Reads the definition of an index from the reply of FT.INFO.

use client::{Value, field};
use protocol::{Decoder, Limits};
use search::{Definition, Stats};

/// Whether a Balas node gives this reply for an index with this definition.
pub fn describes(info: &Value, definition: &Definition) -> bool {
    let mut bytes = Vec::new();
    search::info(definition, &Stats::default(), 1.0, &mut bytes, false);
    let limits = Limits { line_bytes: bytes.len(), bulk_bytes: bytes.len(), elements: bytes.len(), depth: 8 };
    let Ok(Some(expected)) = Decoder::new(limits).decode(&mut &bytes[..]) else { return false };
    let parts = ["index_options", "index_definition", "attributes", "stopwords_list"];
    parts.into_iter().all(|name| field(info, name) == field(&expected, name))
}

/// Returns a definition with the keys and fields of the index, but without most options. It needs about as much memory.
pub fn outline(name: &[u8], info: &Value) -> Option<Definition> {
    let word = |pairs, name| {
        let value = field(pairs, name)?;
        value.bytes().map(Vec::from).or_else(|| Some(value.integer()?.to_string().into()))
    };
    let keys = field(info, "index_definition")?;
    let prefixes = field(keys, "prefixes")?.items();
    let mut words = vec![
        name.to_vec(),
        "ON".into(),
        word(keys, "key_type")?,
        "PREFIX".into(),
        prefixes.len().to_string().into(),
    ];
    words.extend(prefixes.iter().filter_map(Value::bytes).map(Vec::from));
    words.push("SCHEMA".into());
    for pairs in field(info, "attributes")?.items() {
        words.extend([
            word(pairs, "identifier")?,
            "AS".into(),
            word(pairs, "attribute")?,
            word(pairs, "type")?,
        ]);
        if let Some(algorithm) = word(pairs, "algorithm") {
            let names =
                [("TYPE", "data_type"), ("DIM", "dim"), ("DISTANCE_METRIC", "distance_metric"), ("M", "M")];
            let options =
                names.into_iter().filter_map(|(option, name)| Some([option.into(), word(pairs, name)?]));
            let options: Vec<Vec<u8>> = options.flatten().collect();
            words.extend([algorithm, options.len().to_string().into()]);
            words.extend(options);
        }
    }
    Definition::parse(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()).ok()
}
