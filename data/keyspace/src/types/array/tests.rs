use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

type Model = BTreeMap<u64, Vec<u8>>;

#[derive(Clone, Debug)]
enum Change {
    /// Writes `count` values of `bytes` bytes, `step` apart. A size of 0 stands for integers.
    Set {
        start: u64,
        count: u64,
        step: i64,
        bytes: usize,
    },
    Remove {
        start: u64,
        count: u64,
    },
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let index = || prop_oneof![4 => 0..900_u64, 1 => any::<u64>(), 1 => INDEX_MAX - 300..=INDEX_MAX];
    let step = prop::sample::select(vec![1, -1, 2, -3, 300, 1 << 40]);
    let bytes = prop::sample::select(vec![0, 0, 3, 3, 200, 9000]);
    let set = (index(), 1..300_u64, step, bytes).prop_map(|(start, count, step, bytes)| Change::Set {
        start,
        count: if bytes > 1000 { count % 4 } else { count },
        step,
        bytes,
    });
    let count = prop_oneof![0..2_u64, 0..300_u64, any::<u64>()];
    let remove = (index(), count).prop_map(|(start, count)| Change::Remove { start, count });
    prop::collection::vec(prop_oneof![set, remove], 1..25)
}

fn texts<'a>(elements: impl Iterator<Item = (u64, Element<'a>)>) -> Vec<(u64, Vec<u8>)> {
    elements.map(|(index, value)| (index, value.to_vec())).collect()
}

fn check(array: &ArrayValue, model: &Model) {
    assert!(texts(array.iter()) == Vec::from_iter(model.clone()));
    assert_eq!((array.len(), array.span()), (model.len(), model.last_key_value().map_or(0, |it| it.0 + 1)));
    assert!(array.0.leaves.iter().all(|(bound, leaf)| !leaf.is_oversized() && leaf.last_index() <= bound));
    for index in model.keys().step_by(7).flat_map(|&index| [index, index + 1]) {
        assert_eq!(array.get(index).map(|value| value.to_vec()).as_ref(), model.get(&index));
    }
    let expected = model.range(130..=700).rev().map(|(index, text)| (*index, text.clone()));
    assert!(texts(array.range(130..=700).rev()) == Vec::from_iter(expected));
    assert!(array.values(130..=700).eq(array.range(130..=700).map(|(_, value)| value)));
    assert_eq!(array.count(130..=700), model.range(130..=700).count());
}

proptest! {
    #![proptest_config(crate::types::test_config())]

    #[test]
    fn an_array_behaves_like_a_map_and_leaves_its_clones_alone(changes in changes()) {
        let (mut array, mut model) = (ArrayValue::default(), Model::new());
        let mut earlier = (array.clone(), model.clone());
        for (round, change) in changes.into_iter().enumerate() {
            match change {
                Change::Set { start, count, step, bytes } => {
                    for index in (0..count as i64).map(|at| start.saturating_add_signed(at * step).min(INDEX_MAX)) {
                        let text = if bytes == 0 { (index as i64).to_string().into() } else { vec![round as u8; bytes] };
                        prop_assert_eq!(array.set(index, Element::of(&text)), model.insert(index, text).is_none());
                    }
                }
                Change::Remove { start, count } => {
                    let (indexes, before) = (start..=start.saturating_add(count), model.len());
                    model.retain(|index, _| !indexes.contains(index));
                    prop_assert_eq!(array.remove(indexes), before - model.len());
                }
            }
            check(&array, &model);
            if round % 8 == 0 {
                earlier = (array.clone(), model.clone());
            }
        }
        check(&earlier.0, &earlier.1);
    }
}

#[test]
fn a_write_copies_little_of_a_large_array() {
    let mut array = ArrayValue::default();
    (0..200_000).for_each(|index| _ = array.set(index, Element::Int(index as i64)));
    assert!(array.memory_bytes() < 6 * array.len(), "{}", array.memory_bytes());
    let _snapshot = array.clone();
    array.set(7, Element::Bytes(b"changed"));
    assert!(array.unshared_bytes() < array.memory_bytes() / 100);
}
