use super::*;

fn parse(text: &str) -> Value {
    Value::parse(text.as_bytes()).unwrap()
}

fn text(value: &Value) -> String {
    let mut out = Vec::new();
    value.write(&mut out);
    String::from_utf8(out).unwrap()
}

fn path(text: &str) -> Path {
    Path::parse(text.as_bytes()).unwrap()
}

fn set(root: &mut Value, at: &str, value: &Value) {
    let target = path(at).target(root, SetMode::Always).unwrap().unwrap();
    assert!(root.set(target, value));
}

fn seeded() -> fastrand::Rng {
    const SEED: u64 = 51;
    println!("seed {SEED}");
    fastrand::Rng::with_seed(SEED)
}

#[test]
fn every_float_survives_its_text() {
    let mut rng = seeded();
    let floats = std::iter::repeat_with(|| f64::from_bits(rng.u64(..))).filter(|float| float.is_finite());
    for float in floats.take(5000).chain([148.25, -0.0, f64::from(0.1_f32)]) {
        let array = Value::array(&mut [Number::Float(float).into()]);
        let again = parse(&text(&array)).elements().unwrap().next().unwrap().as_f64();
        assert_eq!(again.map(f64::to_bits), Some(float.to_bits()));
    }
}

#[test]
fn long_arrays_change_like_vectors() {
    let (mut rng, mut array, mut model) = (seeded(), Value::EMPTY_ARRAY, Vec::<Value>::new());
    for round in 0..300 {
        let (before, model_before) = (array.clone(), model.clone());
        let (kind, len) = (rng.u8(..4), if rng.u8(..20) == 0 { 5000 } else { rng.usize(..9) });
        let element = |_| match kind {
            0 => Value::from(&*"text".repeat(rng.usize(..9))),
            1 => Number::Float(rng.f64()).into(),
            _ => Number::Int(rng.i64(..) >> rng.u8(..64)).into(),
        };
        let new: Vec<_> = (0..len).map(element).collect();
        let start = rng.usize(..=model.len());
        let end = if rng.u8(..15) == 0 { rng.usize(start..=model.len()) } else { model.len().min(start + 2) };
        array.splice(start..end, &new);
        model.splice(start..end, new);
        for (array, model) in [(&array, &model), (&before, &model_before)] {
            assert!(array.elements().unwrap().eq(model.iter().map(Value::view)), "round {round}");
        }
    }
}

#[test]
fn wide_objects_keep_the_order_of_redis() {
    let (mut rng, mut object, mut model) = (seeded(), Value::EMPTY_OBJECT, Vec::<(String, Value)>::new());
    for round in 0..6000 {
        let name = rng.u32(..900).to_string();
        let position = model.iter().position(|(other, _)| *other == name);
        if rng.u8(..10) < if round < 2500 { 2 } else { 9 } {
            assert_eq!(
                object.remove_member(name.as_bytes()),
                position.map(|at| model.swap_remove(at)).is_some()
            );
            continue;
        }
        let value = Value::from(Number::Int(round));
        object.set_member(name.as_bytes(), value.clone());
        match position {
            Some(at) => model[at].1 = value,
            None => model.push((name, value)),
        }
        let members = model.iter().map(|(name, value)| (name.as_bytes(), value.view()));
        assert!(round % 20 > 0 || object.view().as_object().unwrap().iter().eq(members), "round {round}");
    }
}

#[test]
fn a_change_copies_only_a_part_of_a_large_document() {
    let members: Vec<_> = (0..30_000).map(|index| format!(r#""m{index}":{{"id":{index}}}"#)).collect();
    let mut root =
        parse(&format!(r#"{{"wide":{{{}}},"long":[{{{}}}]}}"#, members.join(","), members.join("},{")));
    let (clone, before) = (root.clone(), text(&root));
    assert_eq!(root.unshared_bytes(), 0);
    for at in ["$.wide.m777.id", "$.wide.new", "$.long[20000].m20000.id"] {
        set(&mut root, at, &parse("null"));
    }
    assert!((1..root.memory_bytes() / 100).contains(&root.unshared_bytes()));
    assert!(text(&clone) == before && text(&root) != before);
}

#[test]
fn paths_with_exponentially_many_matches_are_refused() {
    let root = parse(&["[".repeat(100), "]".repeat(100)].concat());
    assert_eq!(path(&format!("${}", "[0,0]".repeat(60))).try_select(&root), Err(TooComplex));
    assert!(matches!(Path::parse(format!("$[?{}", "(".repeat(100_000)).as_bytes()), Err(PathError::TooDeep)));
    let strings = parse(&format!(r#"["{}!"]"#, "a".repeat(200)));
    assert_eq!(path("$[?(@=~'^(a+)+$')]").try_select(&strings), Ok(Vec::new()));
}

#[test]
fn invalid_cbor_is_refused() {
    let nested = [vec![0x81; 100_000], vec![0]].concat();
    let (endless, not_a_number, odd_length) =
        (b"\x9b\x7f\xff\xff\xff\xff\xff\xff\xff\x00", b"\xd8\x54\x42\x00\x7e", b"\xd8\x54\x41\x00");
    for bytes in
        [&nested[..], endless, not_a_number, odd_length, b"\x61\xff", b"\xa1\x01\x01", b"\x01\x01", b""]
    {
        assert_eq!(Value::from_cbor(bytes), Err(InvalidCbor));
    }
}
