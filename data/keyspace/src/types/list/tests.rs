use super::*;
use proptest::prelude::*;
use std::collections::VecDeque;

/// The limits are so low that a few operations cause all kinds of conversions, splits and merges.
fn tight(list_max_listpack_size: i32) -> EncodingLimits {
    EncodingLimits { list_max_listpack_size, list_plain_node_bytes: 40, ..EncodingLimits::default() }
}

impl ListValue {
    /// Returns the elements where they are in memory. The bytes of a compressed node count as one element.
    pub(crate) fn stored(&self) -> Vec<Element<'_>> {
        fn of_node(node: &Node) -> impl Iterator<Item = Element<'_>> {
            let elements = node.as_packed().into_iter().flat_map(|packed| packed.iter());
            elements.chain(node.as_compressed().map(Element::Bytes))
        }
        match self.encoding() {
            ListEncodingView::Listpack(pack) => pack.iter().collect(),
            ListEncodingView::Quicklist(quick) => quick.nodes().iter().flat_map(of_node).collect(),
        }
    }
}

fn texts(list: &ListValue, indices: Range<usize>, from: ListEnd) -> Vec<Vec<u8>> {
    let mut texts = Vec::new();
    list.visit(indices, from, |element| texts.push(element.to_vec()));
    texts
}

#[derive(Clone, Debug)]
enum Op {
    Push(bool, Vec<Vec<u8>>),
    Pop(bool),
    Set(i64, Vec<u8>),
    Insert(bool, Vec<u8>, Vec<u8>),
    Remove(i64, Vec<u8>),
    Trim(i64, i64),
}

fn element() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        6 => (0i64..12).prop_map(|value| value.to_string().into_bytes()),
        2 => any::<i64>().prop_map(|value| value.to_string().into_bytes()),
        2 => "[a-c]{0,3}".prop_map(String::into_bytes),
        6 => (34usize..42).prop_map(|len| vec![b'x'; len]),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        6 => (any::<bool>(), prop::collection::vec(element(), 1..6)).prop_map(|(head, all)| Op::Push(head, all)),
        3 => any::<bool>().prop_map(Op::Pop),
        3 => (-40i64..40, element()).prop_map(|(index, element)| Op::Set(index, element)),
        4 => (any::<bool>(), element(), element()).prop_map(|(after, pivot, element)| Op::Insert(after, pivot, element)),
        1 => (-3i64..4, element()).prop_map(|(count, element)| Op::Remove(count, element)),
        1 => (-60i64..10, -10i64..60).prop_map(|(start, stop)| Op::Trim(start, stop)),
    ]
}

fn end(head: bool) -> ListEnd {
    if head { ListEnd::Head } else { ListEnd::Tail }
}

/// Applies an operation to the list and the model, and compares the results.
fn apply(list: &mut ListValue, model: &mut VecDeque<Vec<u8>>, op: Op, limits: &EncodingLimits) {
    match op {
        Op::Push(head, elements) => {
            list.push_all(end(head), &elements, limits);
            for element in elements {
                if head { model.push_front(element) } else { model.push_back(element) }
            }
        }
        Op::Pop(head) => {
            let expected = if head { model.pop_front() } else { model.pop_back() };
            assert_eq!(list.pop(end(head), limits), expected);
        }
        Op::Set(index, element) => {
            let at = absolute_index(index, model.len());
            assert_eq!(list.set(index, &element, limits), at.is_some());
            if let Some(at) = at {
                model[at] = element;
            }
        }
        Op::Insert(after, pivot, element) => {
            let at = model.iter().position(|present| *present == pivot);
            let place = if after { InsertSide::After } else { InsertSide::Before };
            assert_eq!(list.insert(&pivot, place, &element, limits), at.is_some());
            if let Some(at) = at {
                model.insert(at + usize::from(after), element);
            }
        }
        Op::Remove(count, element) => {
            let most = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
            let mut removed = 0;
            let mut kept: Vec<_> = model.drain(..).collect();
            if count < 0 {
                kept.reverse();
            }
            kept.retain(|present| {
                let goes = *present == element && removed < most;
                removed += usize::from(goes);
                !goes
            });
            if count < 0 {
                kept.reverse();
            }
            model.extend(kept);
            assert_eq!(list.remove(count, &element, limits), removed);
        }
        Op::Trim(start, stop) => {
            let kept = index_range(start, stop, model.len());
            let gone = model.len() - kept.len();
            *model = model.range(kept).cloned().collect();
            assert_eq!(list.trim(start, stop, limits), gone);
        }
    }
}

/// Checks the list after an operation.
fn check(list: &ListValue, model: &VecDeque<Vec<u8>>) {
    assert_eq!(list.len(), model.len());
    assert!(list.texts().eq(model.iter().cloned()));
    assert!(texts(list, 0..list.len(), ListEnd::Tail).iter().eq(model.iter().rev()));
    match list.encoding() {
        ListEncodingView::Listpack(pack) => assert_eq!(Listpack::validate(pack.as_bytes()), Ok(model.len())),
        ListEncodingView::Quicklist(quick) => {
            let mut total = 0;
            for (index, node) in quick.nodes().iter().enumerate() {
                assert!(!node.is_empty());
                total += node.len();
                assert_eq!(node.to_bytes().len(), node.uncompressed_bytes());
                assert!(node.is_plain() || Listpack::validate(&node.to_bytes()) == Ok(node.len()));
                let depth = quick.compress_depth();
                let is_inner = depth > 0 && index >= depth && index + depth < quick.nodes().len();
                let mut compressed = node.clone();
                compressed.compress();
                assert_eq!(
                    node.as_compressed(),
                    compressed.as_compressed().filter(|_| is_inner),
                    "node {index}"
                );
            }
            assert_eq!(total, model.len());
        }
    }
}

proptest! {
    #![proptest_config(crate::types::test_config())]

    #[test]
    fn behaves_like_a_deque(size in prop_oneof![Just(1), Just(3), Just(7), Just(-1)], depth in 0usize..4, ops in prop::collection::vec(op(), 1..80)) {
        let limits = EncodingLimits { list_compress_depth: depth, ..tight(size) };
        let (mut list, mut model) = (ListValue::new(), VecDeque::new());
        for op in ops {
            apply(&mut list, &mut model, op, &limits);
            check(&list, &model);
        }
    }

    #[test]
    fn ranges_can_be_read_from_both_ends(len in 0usize..60, start in 0usize..60, count in 0usize..60, depth in 0usize..2) {
        let all: Vec<_> = (0..len).map(|value| format!("{value:030}").into_bytes()).collect();
        let list = ListValue::from_elements(&all, &EncodingLimits { list_compress_depth: depth, ..tight(9) });
        let range = start.min(len)..(start + count).min(len);
        prop_assert_eq!(texts(&list, range.clone(), ListEnd::Head), &all[range.clone()]);
        prop_assert!(texts(&list, range.clone(), ListEnd::Tail).iter().eq(all[range].iter().rev()));
    }
}

#[test]
fn the_encoding_changes_at_the_limit_and_back_at_half_of_it() {
    let limits = EncodingLimits::default();
    let mut list = ListValue::new();
    let element = [b'e'; 100];
    // Each entry has 103 bytes, and the listpack 7 more: 79 entries need 8144 bytes, and the next one exceeds
    // the limit.
    for _ in 0..79 {
        list.push(ListEnd::Tail, &element, &limits);
    }
    assert_eq!(list.encoding_name(), "listpack");
    list.push(ListEnd::Tail, &element, &limits);
    assert_eq!(list.encoding_name(), "quicklist");
    while list.len() > 40 {
        list.pop(ListEnd::Tail, &limits);
        assert_eq!(list.encoding_name(), "quicklist", "{} left", list.len());
    }
    list.pop(ListEnd::Tail, &limits);
    assert_eq!(list.encoding_name(), "listpack");
}

#[test]
fn a_failed_insert_can_change_the_encoding_as_in_redis() {
    let limits = tight(2);
    let mut list = ListValue::new();
    list.push_all(ListEnd::Tail, ["a", "b"], &limits);
    assert!(!list.insert(b"missing", InsertSide::Before, b"c", &limits));
    assert_eq!(list.encoding_name(), "quicklist");
}

#[test]
fn index_ranges_are_clipped() {
    for (start, stop, expected) in [
        (0, -1, 0..10),
        (-3, -1, 7..10),
        (-100, 2, 0..3),
        (5, 100, 5..10),
        (6, 5, 0..0),
        (10, 20, 0..0),
        (i64::MIN, i64::MAX, 0..10),
    ] {
        assert_eq!(index_range(start, stop, 10), expected, "{start} {stop}");
    }
    assert_eq!(index_range(0, -1, 0), 0..0);
}

#[test]
fn a_million_elements_from_both_ends() {
    let limits = EncodingLimits::default();
    let mut list = ListValue::new();
    for value in 0..500_000i64 {
        list.push(ListEnd::Head, (-value - 1).to_string().as_bytes(), &limits);
        list.push(ListEnd::Tail, value.to_string().as_bytes(), &limits);
    }
    assert_eq!(list.len(), 1_000_000);
    for value in (0..500_000i64).rev() {
        assert_eq!(list.pop(ListEnd::Head, &limits).as_deref(), Some((-value - 1).to_string().as_bytes()));
    }
    assert!(list.get_with(-1, |last| assert_eq!(last, Element::Int(499_999))));
    assert!(list.get_with(250_000, |middle| assert_eq!(middle, Element::Int(250_000))));
}

#[test]
fn a_capped_list_gives_back_the_memory_of_removed_elements() {
    let (limits, mut list) = (EncodingLimits::default(), ListValue::new());
    // The listpack grows and shrinks, and then becomes a quicklist.
    for (step, len) in [40, 20, 100].into_iter().flat_map(|len| [len; 300]).enumerate() {
        list.push(ListEnd::Head, &vec![b'x'; len], &limits);
        if list.len() <= 100 {
            continue;
        }
        if step % 2 == 0 {
            list.pop(ListEnd::Tail, &limits);
        } else {
            list.trim(0, 99, &limits);
        }
        list.shrink();
        let (used, held) = match list.encoding() {
            ListEncodingView::Listpack(pack) => (pack.byte_len(), pack.capacity()),
            ListEncodingView::Quicklist(quick) => {
                let last = quick.nodes().back().unwrap();
                (last.uncompressed_bytes(), last.memory_bytes())
            }
        };
        assert!(held <= used + used / 4 + 300, "step {step}: {held} bytes for {used}");
    }
}

#[test]
fn a_capped_list_keeps_its_block() {
    let (limits, mut list) = (EncodingLimits::default(), ListValue::new());
    let capacity = |list: &ListValue| match list.encoding() {
        ListEncodingView::Listpack(pack) => pack.capacity(),
        ListEncodingView::Quicklist(_) => panic!("the list is short"),
    };
    for len in 1..150 {
        list.push(ListEnd::Head, &[b'x'; 40], &limits);
        let before = capacity(&list);
        list.pop(ListEnd::Tail, &limits);
        list.shrink();
        assert!(len <= 64 || capacity(&list) == before, "{len} elements");
        list.push(ListEnd::Head, &[b'x'; 40], &limits);
    }
}
