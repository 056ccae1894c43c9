use super::*;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::convert::Infallible;

const FORMAT: VectorFormat = VectorFormat { dimensions: 12, quantization: Quantization::Q8 };

fn random_vector(rng: &mut Rng) -> EncodedVector {
    FORMAT.encode(&Vec::from_iter((0..FORMAT.dimensions).map(|_| rng.f32() - 0.5))).unwrap()
}

/// Returns the share of the ten nearest members that a narrow graph search finds.
fn recall(set: &VectorSetValue, rng: &mut Rng) -> f64 {
    let found = (0..50).map(|_| {
        let vector = &random_vector(rng);
        let [near, exact] = [Some(30), None].map(|width| {
            let spend = &|_| Ok::<(), Infallible>(());
            set.search(&VectorQuery { vector, count: 10, width, filter: None, filter_effort: 0, spend })
                .unwrap()
        });
        near.iter().filter(|(_, score)| *score >= exact[9].1).count()
    });
    found.sum::<usize>() as f64 / 500.0
}

fn reloaded(set: &VectorSetValue) -> VectorSetValue {
    let mut loader = VectorSetLoader::new(VectorSetValue::empty(FORMAT, set.m(), None));
    for member in set.iter() {
        let levels =
            Vec::from_iter(member.mutual_links().map(|ids| Vec::from_iter(ids.into_iter().map(u64::from))));
        let levels = Vec::from_iter(levels.iter().map(Vec::as_slice));
        loader.add(
            (member.id().into(), member.name()),
            member.attributes().unwrap_or_default(),
            member.vector(),
            &levels,
        );
    }
    loader.finish().unwrap()
}

#[test]
fn members_and_recall_survive_churn_clones_and_reloads() {
    let rng = &mut Rng::with_seed(1);
    let (mut set, mut model) = (VectorSetValue::empty(FORMAT, 8, None), BTreeMap::new());
    let contents = |set: &VectorSetValue| {
        BTreeMap::from_iter(set.iter().map(|it| (it.name().to_vec(), it.vector().to_record())))
    };
    for adding_percent in [95, 50, 30] {
        let earlier = (set.clone(), model.clone());
        for _ in 0..3000 {
            let name = rng.u32(..2500).to_string().into_bytes();
            if rng.u8(..100) < adding_percent {
                let vector = random_vector(rng);
                assert_eq!(set.insert(&name, &vector, 60), model.insert(name.clone(), vector.0).is_none());
                set.set_attributes(&name, &name);
            } else {
                assert_eq!(set.remove(&name), model.remove(&name).is_some());
            }
        }
        assert!(
            contents(&set) == model
                && contents(&earlier.0) == earlier.1
                && contents(&reloaded(&set)) == model
        );
        assert!(
            set.attribute_count() == set.len() && set.iter().all(|it| it.attributes() == Some(it.name()))
        );
        assert!(set.search_cost(Some(30)) < set.len());
        assert!(recall(&set, rng) > 0.95 && recall(&reloaded(&set), rng) > 0.95);
    }
    let _snapshot = set.clone();
    set.set_attributes(model.keys().next().unwrap(), b"changed");
    assert!(set.unshared_bytes() < set.memory_bytes() / 20);
}

#[test]
fn copies_of_a_vector_do_not_trap_a_search() {
    let rng = &mut Rng::with_seed(2);
    let (mut set, common) = (VectorSetValue::empty(FORMAT, 8, None), [(); 5].map(|()| random_vector(rng)));
    for number in 0..3000_usize {
        let own = random_vector(rng);
        set.insert(&number.to_le_bytes(), if number % 3 > 0 { &common[number % 5] } else { &own }, 60);
    }
    for removed in [0..0, 0..1500_usize] {
        removed.for_each(|number| assert!(set.remove(&number.to_le_bytes())));
        assert!(recall(&set, rng) > 0.9 && recall(&reloaded(&set), rng) > 0.9, "{}", recall(&set, rng));
    }
    let spend = &|_| Ok::<(), Infallible>(());
    let query =
        VectorQuery { vector: &common[0], count: 150, width: Some(1), filter: None, filter_effort: 0, spend };
    assert_eq!(set.search(&query).unwrap().iter().filter(|(_, score)| *score > 0.99).count(), 150);
}
