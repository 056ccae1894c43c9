//! Commands whose replies differ between servers by definition: random choices, and scans with a cursor.

use super::{Argv, Pair, words};
use crate::compare::{Choice, Compare};
use crate::resp::{Client, Value};
use std::collections::BTreeSet;

impl Pair {
    /// Runs a whole scan on both servers, and compares the elements that were found.
    pub(super) fn scan(&mut self, argv: &Argv, pairs: bool) {
        let (stock, balas) = self.both(argv);
        if stock.is_error() || balas.is_error() {
            return self.expect(Compare::Exactly, argv, &stock, &balas);
        }
        let stock = collect(&mut self.stock, argv, stock, pairs);
        let balas = collect(&mut self.balas, argv, balas, pairs);
        self.expect(Compare::Exactly, argv, &stock, &balas);
    }

    /// Runs a command that chooses at random, and checks that the choice of Balas is possible.
    pub(super) fn random(&mut self, choice: Choice, argv: &Argv) {
        let key = argv.get(1).cloned().unwrap_or_default();
        let source = match choice {
            Choice::Keys => words(&["KEYS", "*"]),
            Choice::Pop | Choice::SetMembers => vec![b"SMEMBERS".to_vec(), key.clone()],
            Choice::HashFields => vec![b"HGETALL".to_vec(), key.clone()],
            Choice::ZSetMembers => {
                vec![b"ZRANGE".to_vec(), key.clone(), b"0".to_vec(), b"-1".to_vec(), b"WITHSCORES".to_vec()]
            }
        };
        let (before, _) = self.both(&source);
        let (stock, balas) = self.both(argv);
        if stock.is_error() || balas.is_error() {
            return self.expect(Compare::Exactly, argv, &stock, &balas);
        }
        self.expect(Compare::TypeOnly, argv, &stock, &balas);
        let (Value::List(_, by_stock), Value::List(_, by_balas)) = (&stock, &balas) else {
            return self.check_choice(choice, argv, &key, &before, &[balas]);
        };
        if by_stock.len() != by_balas.len() {
            self.fail(argv, &format!("stock: {stock:?}\nbalas: {balas:?}"));
        }
        self.check_choice(choice, argv, &key, &before, by_balas);
    }

    /// Checks that the chosen elements were among those `before`, and that SPOP has removed them.
    fn check_choice(&mut self, choice: Choice, argv: &Argv, key: &[u8], before: &Value, chosen: &[Value]) {
        let members = flat(before.items());
        let chosen = flat(chosen);
        let with_pairs = argv.len() > 3;
        // Scores are not compared here, because 7.0 formats some differently.
        let is_map = matches!(choice, Choice::HashFields | Choice::ZSetMembers);
        let whole = choice == Choice::HashFields && with_pairs;
        let known: BTreeSet<&[&[u8]]> = members
            .chunks(if is_map { 2 } else { 1 })
            .map(|group| if whole { group } else { &group[..1] })
            .collect();
        let size = if with_pairs { 2 } else { 1 };
        let is_unknown = |group: &&[&[u8]]| !known.contains(if whole { *group } else { &group[..1] });
        if let Some(unknown) = chosen.chunks(size).find(is_unknown) {
            self.fail(argv, &format!("{unknown:?} is not in {before:?}"));
        }
        let repeats = argv.get(2).is_some_and(|count| count.starts_with(b"-"));
        let distinct: BTreeSet<_> = chosen.chunks(size).collect();
        if !repeats && distinct.len() != chosen.len() / size {
            self.fail(argv, &format!("chosen twice: {chosen:?}"));
        }
        if choice == Choice::Pop {
            self.after_pop(argv, key, &members, &chosen);
        }
    }

    /// Checks that Balas has removed the popped members, and makes both servers have the same set again.
    fn after_pop(&mut self, argv: &Argv, key: &[u8], before: &[&[u8]], popped: &[&[u8]]) {
        let (_, left) = self.both(&vec![b"SMEMBERS".to_vec(), key.to_vec()]);
        let left: BTreeSet<Vec<u8>> = flat(left.items()).iter().map(|member| member.to_vec()).collect();
        let popped: BTreeSet<_> = popped.iter().collect();
        let expected: BTreeSet<Vec<u8>> =
            before.iter().filter(|member| !popped.contains(member)).map(|member| member.to_vec()).collect();
        if left != expected {
            self.fail(argv, &format!("left: {left:?}, expected: {expected:?}"));
        }
        // The servers have popped different members. Both get the members that are left in Balas.
        let (stock, balas) = self.both(&vec![b"TYPE".to_vec(), key.to_vec()]);
        self.expect(Compare::Exactly, argv, &stock, &balas);
        if balas.bytes() == Some(b"set") {
            self.both(&vec![b"DEL".to_vec(), key.to_vec()]);
            self.both(&[b"SADD".to_vec(), key.to_vec()].into_iter().chain(left).collect());
        }
    }
}

/// Continues a scan until the cursor is 0. Returns the elements found, sorted and without duplicates.
pub(super) fn collect(client: &mut Client, argv: &Argv, first: Value, pairs: bool) -> Value {
    let at = match &argv[0].to_ascii_lowercase()[..] {
        b"scan" => 1,
        b"phscan" => 3,
        _ => 2,
    };
    let size = if pairs { 2 } else { 1 };
    let mut found: BTreeSet<Vec<Value>> = BTreeSet::new();
    let mut reply = first;
    // The limit ends a scan whose cursor never becomes 0.
    for _ in 0..10_000 {
        let [cursor, items] = reply.items() else { return reply };
        found.extend(items.items().chunks(size).map(<[Value]>::to_vec));
        if cursor.bytes() == Some(b"0") {
            break;
        }
        let mut next = argv.clone();
        next[at] = cursor.bytes().unwrap_or_default().to_vec();
        match client.try_call(&next) {
            Ok(value) => reply = value,
            Err(_) => break,
        }
    }
    Value::List(b'*', found.into_iter().map(|group| Value::List(b'*', group)).collect())
}

/// The strings in a list, including those in nested lists.
pub(super) fn flat(items: &[Value]) -> Vec<&[u8]> {
    let texts = items.iter().flat_map(|item| match item {
        Value::List(_, items) => flat(items),
        item => item.bytes().into_iter().collect(),
    });
    texts.collect()
}
