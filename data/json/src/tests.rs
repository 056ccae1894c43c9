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
    let target = path(at).target(root, SetMode::Always, &mut EvaluationBudget::default()).unwrap().unwrap();
    assert!(root.set(target, value, CopyMode::Shared));
}

fn selected(at: &str, root: &Value) -> String {
    let matches = path(at).try_select(root, &mut EvaluationBudget::default()).unwrap();
    text(&Value::array(&mut matches.into_iter().map(JsonValueView::to_value).collect::<Vec<_>>()))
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
fn values_are_written_as_in_redis() {
    let floats = "[1000000000000000.0,9999999999999998.0,1e16,-1.5e300,0.00001,1e-6,-0.0]";
    assert_eq!(text(&parse(floats)), floats);
    for len in 0..20 {
        let plain = &"abcdefghijklmnopqrst"[..len];
        let object = format!(r#"{{"{plain}":["{plain}+",1e21,"{plain}\n"]}}"#);
        assert_eq!(text(&parse(&object)), object);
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
fn single_elements_change_like_those_of_vectors() {
    let mut rng = seeded();
    let elements: [fn(&mut fastrand::Rng) -> Value; 4] = [
        |rng| Number::Int(rng.i64(..) >> if rng.u8(..) == 0 { rng.u8(..64) } else { 57 }).into(),
        |rng| Number::Float(if rng.u8(..) == 0 { rng.f64() } else { f64::from(rng.i8(..)) / 2.0 }).into(),
        |rng| if rng.u8(..) == 0 { Number::Float(0.0).into() } else { Number::Int(0).into() },
        |rng| Value::from(&*"text".repeat(rng.usize(..9))),
    ];
    for element in elements {
        let (mut array, mut model) = (Value::EMPTY_ARRAY, Vec::new());
        for round in 0..3000 {
            let clone = (round % 10 == 0).then(|| (array.clone(), model.clone()));
            let (new, at) = (element(&mut rng), rng.usize(..=model.len()));
            if at == model.len() || rng.u8(..10) < if round < 1200 { 6 } else { 1 } {
                array.splice(at..at, std::slice::from_ref(&new));
                model.insert(at, new);
            } else if rng.bool() {
                array.splice(at..at + 1, &[]);
                model.remove(at);
            } else {
                array.update_element(at, |old| *old = new.clone());
                model[at] = new;
            }
            assert_eq!(array.update_element(model.len(), |_| ()), None);
            if let Some((before, model_before)) = clone {
                for (array, model) in [(&array, &model), (&before, &model_before)] {
                    assert!(array.elements().unwrap().eq(model.iter().map(Value::view)), "round {round}");
                }
            }
        }
    }
}

#[test]
fn the_memory_of_a_container_follows_its_changes() {
    // No name or string occurs twice, so all blocks are unshared.
    let string = |index: usize| Value::from(&*format!("a string with the number {index}"));
    let (mut array, mut object) = (Value::EMPTY_ARRAY, Value::EMPTY_OBJECT);
    for index in 0..200 {
        array.splice(index / 2..index / 2, &[string(index)]);
        set(&mut object, &format!("$.only{index}"), &string(1000 + index));
        assert_eq!([&array, &object].map(Value::memory_bytes), [&array, &object].map(Value::unshared_bytes));
    }
    let full = array.memory_bytes() + object.memory_bytes();
    for index in 0..195 {
        array.splice(1..2, &[]);
        assert!(object.remove_member(format!("only{index}").as_bytes()));
        assert_eq!([&array, &object].map(Value::memory_bytes), [&array, &object].map(Value::unshared_bytes));
    }
    assert!(array.memory_bytes() + object.memory_bytes() < full / 15);
}

#[test]
fn splitting_packed_leaves_does_not_deepen_an_array() {
    let (mut array, numbers) = (Value::EMPTY_ARRAY, vec![Value::from(Number::Int(1)); 70]);
    let change = || {
        for len in (0..2000).map(|round| round * numbers.len()) {
            array.splice(len..len, &numbers);
            array.update_element(len, |element| *element = Value::NULL);
        }
    };
    // One level for each round would overflow this stack.
    std::thread::scope(|scope| {
        std::thread::Builder::new().stack_size(128 << 10).spawn_scoped(scope, change).unwrap();
    });
    assert_eq!(array.elements().unwrap().filter(|element| element.is_null()).count(), 2000);
}

#[test]
fn objects_keep_the_order_of_redis() {
    let mut rng = seeded();
    for (names, patch_len) in [(5, 3), (200, 8), (900, 1), (900, 8)] {
        let (mut object, mut model) = (Value::EMPTY_OBJECT, Vec::<(String, Value)>::new());
        for round in 0..1500 {
            let first = rng.u32(..names);
            let chosen = (0..patch_len).map(|index| (first + 7 * index) % names);
            let member = |name: u32| {
                let is_removed = rng.u8(..10) < if round < 700 { 2 } else { 9 };
                (name.to_string(), if is_removed { Value::NULL } else { Number::Int(round).into() })
            };
            let members: Vec<_> = chosen.map(member).collect();
            let patch = Value::from_members(members.iter().map(|(name, value)| (&**name, value.clone())));
            object.merge(SetTarget::Matches(vec![ValueLocation::default()]), &patch, CopyMode::Shared);
            for (name, value) in members {
                match (model.iter().position(|(other, _)| *other == name), value.is_null()) {
                    (Some(at), true) => drop(model.swap_remove(at)),
                    (Some(at), false) => model[at].1 = value,
                    (None, true) => {}
                    (None, false) => model.push((name, value)),
                }
            }
            let (object, members) = (object.view().as_object().unwrap(), model.iter());
            let members = members.map(|(name, value)| (name.as_bytes(), value.view()));
            assert_eq!(object.len(), model.len());
            assert!(round % 20 > 0 || object.iter().eq(members), "round {round}");
        }
    }
}

#[test]
fn an_object_takes_a_long_name() {
    let (mut object, name) = (parse(r#"{"a":1}"#), "n".repeat(255));
    set(&mut object, &name, &parse("2"));
    assert!(object.remove_member(b"a"));
    assert_eq!(text(&object), format!(r#"{{"{name}":2}}"#));
}

#[test]
fn equal_strings_are_shared() {
    for len in [20, 2000, 30_000] {
        let document = format!(r#"["{}"]"#, "x".repeat(len));
        let [_, _, third] = [(); 3].map(|()| parse(&document));
        assert_eq!(third.unshared_bytes(), parse("[null]").memory_bytes(), "{len}");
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
    assert_eq!(
        path(&format!("${}", "[0,0]".repeat(60))).try_select(&root, &mut EvaluationBudget::default()),
        Err(BudgetExceeded::Bytes)
    );
    assert!(matches!(Path::parse(format!("$[?{}", "(".repeat(100_000)).as_bytes()), Err(PathError::TooDeep)));
    let strings = parse(&format!(r#"["{}!"]"#, "a".repeat(200)));
    assert_eq!(
        path("$[?(@=~'^(a+)+$')]").try_select(&strings, &mut EvaluationBudget::default()),
        Ok(Vec::new())
    );
}

#[test]
fn a_term_from_the_root_is_evaluated_once() {
    let items: Vec<_> = (0..2000).map(|id| format!(r#"{{"id":{id}}}"#)).collect();
    let root = parse(&format!(r#"{{"settings":{{"x":7,"y":9}},"items":[{}]}}"#, items.join(",")));
    assert_eq!(selected("$.items[?(@.id==$..x || $..y==@.id)].id", &root), "[7,9]");
}

#[test]
fn patterns_match_as_in_redis() {
    let root = parse(r#"{"words":["Émile","bob","日本","7"],"han":"\\p{Han}","word":"^\\w{2,64}$"}"#);
    for (filter, matches) in [
        (r#"@ =~ "(?i)^émile""#, r#"["Émile"]"#),
        (r#"@ =~ "[a-z&&[^bo]]""#, r#"["Émile"]"#),
        (r#"@ =~ "^(bo|x)*b$|^.本""#, r#"["bob","日本"]"#),
        (r#"@ =~ "^$" || @ =~ "^ob" || @ =~ "mil$""#, "[]"),
        (r#"@ =~ "(x*)*""#, r#"["Émile","bob","日本","7"]"#),
        ("@ =~ $.han", r#"["日本"]"#),
        ("@ =~ $.word", r#"["Émile","bob","日本"]"#),
        (r#"@ =~ "[" || @ =~ "7""#, r#"["7"]"#),
        (r#"@ =~ "\\d""#, "[]"),
        (r#""bob" =~ "b" || "bob" =~ @"#, "[]"),
    ] {
        assert_eq!(selected(&format!("$.words[?({filter})]"), &root), matches, "{filter}");
    }
    assert_eq!(
        path(&format!("$.words[?(@=~'{}')]", "a".repeat(70_000)))
            .try_select(&root, &mut EvaluationBudget::default()),
        Err(BudgetExceeded::Steps)
    );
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

#[test]
fn a_growing_string_is_rarely_copied_and_leaves_its_clones_alone() {
    let (mut string, mut model, mut moves) = (Value::from(""), String::new(), 0);
    for round in 0..20_000 {
        let (address, suffix) = (string.as_str().unwrap().as_ptr(), format!("{round}"));
        let clone = (round % 1000 == 0).then(|| (string.clone(), model.clone()));
        model += &suffix;
        assert_eq!(string.push_str(&suffix), Some(model.len()));
        moves += usize::from(string.as_str().unwrap().as_ptr() != address);
        assert!(clone.is_none_or(|(clone, before)| clone.as_str() == Some(&before)));
    }
    assert!(string.as_str() == Some(&model) && moves < 500, "{moves}");
}

#[test]
fn a_separate_copy_shares_nothing() {
    let long = "x".repeat(100);
    let members: Vec<_> =
        (0..300).map(|index| format!(r#""m{index}":{{"{long}":[[1,2],"{long}"]}}"#)).collect();
    let original = parse(&format!("{{{}}}", members.join(",")));
    let copy = CopyMode::Separate.make(original.clone());
    assert!(copy == original);
    assert_eq!(copy.unshared_bytes(), copy.memory_bytes());
}
