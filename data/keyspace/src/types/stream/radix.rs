//! Computes how many radix tree nodes Redis would need to index a stream, for XINFO STREAM.
//!
//! Redis indexes a stream's blocks of entries in a radix tree, whose *keys* are the blocks' first IDs as 16 big-endian
//! bytes. That tree has one node for each run of bytes that several keys share, one for each branch, and one for the
//! end of each key.
//!
//! Balas has no such tree, and deriving the count on every XINFO would be slow for large streams. The count is
//! therefore updated whenever a key is added or removed.

use super::{NodeMap, StreamId};

const KEY_BYTES: u32 = 16;

/// Returns how many radix tree nodes inserting `id` would add to a tree of `others`, which must not contain `id`.
pub(super) fn nodes_for(others: &NodeMap, id: StreamId) -> u64 {
    let before = |id: StreamId| others.range(..id).next_back().map(|(&other, _)| shared_bytes(id, other));
    let after = |id: StreamId| {
        let mut rest = others.range(id..).map(|(&other, _)| other);
        rest.find(|&other| other != id).map(|other| shared_bytes(id, other))
    };
    let Some(shared) = before(id).max(after(id)) else { return 2 };
    let end_of_key = 1 + u64::from(shared + 1 < KEY_BYTES);

    // Find the keys whose first `shared` bytes match those of `id`.
    let key = to_integer(id);
    let rest = u128::MAX >> (8 * shared);
    let mut alike = others.range(to_id(key & !rest)..=to_id(key | rest)).map(|(&other, _)| other);
    let Some(first) = alike.next() else { return end_of_key };
    let last = alike.next_back();
    let branch = last.map_or(KEY_BYTES, |last| shared_bytes(first, last));
    if branch == shared {
        return end_of_key;
    }
    // The new key diverges inside an existing node, which holds the key bytes `run..branch`. That node becomes a
    // branch, plus one node for any bytes before the point of divergence and one for any bytes after it.
    let run = before(first).max(after(last.unwrap_or(first))).map_or(0, |previous| previous + 1);
    end_of_key + u64::from(shared > run) + u64::from(branch > shared + 1)
}

fn to_integer(id: StreamId) -> u128 {
    u128::from_be_bytes(id.to_bytes())
}

fn to_id(key: u128) -> StreamId {
    StreamId::from_bytes(key.to_be_bytes())
}

/// Returns the length in bytes of the keys' common prefix.
fn shared_bytes(a: StreamId, b: StreamId) -> u32 {
    (to_integer(a) ^ to_integer(b)).leading_zeros() / 8
}

#[cfg(test)]
mod tests {
    use super::super::StreamNode;
    use super::*;
    use triomphe::Arc;

    /// Counts the nodes of the whole tree. Requires: the keys are sorted, and their first `depth` bytes are the
    /// same.
    fn count(keys: &[[u8; 16]], depth: usize) -> u64 {
        let [first, .., last] = keys else {
            let Some(key) = keys.first() else { return 0 };
            return 1 + u64::from(depth < key.len());
        };
        let shared = first.iter().zip(last).skip(depth).take_while(|(a, b)| a == b).count();
        let branch = depth + shared;
        let branches = keys.chunk_by(|a, b| a[branch] == b[branch]);
        u64::from(shared > 0) + 1 + branches.map(|keys| count(keys, branch + 1)).sum::<u64>()
    }

    fn count_ids(ids: &NodeMap) -> u64 {
        count(&ids.range(..).map(|(id, _)| id.to_bytes()).collect::<Vec<_>>(), 0)
    }

    #[test]
    fn the_whole_tree_is_counted() {
        let of = |ids: &[(u64, u64)]| {
            count(&Vec::from_iter(ids.iter().map(|&(ms, seq)| StreamId::new(ms, seq).to_bytes())), 0)
        };
        assert_eq!(of(&[(1, 1)]), 2);
        // A shared run, a branch, and two ends.
        assert_eq!(of(&[(1, 1), (1, 2)]), 4);
        // The branch is within the time, so each key has a run of its own after it.
        assert_eq!(of(&[(1, 1), (2, 1)]), 6);
    }

    #[test]
    fn each_key_changes_the_count_by_its_nodes() {
        let mut rng = fastrand::Rng::with_seed(5);
        let mut ids = NodeMap::default();
        for _ in 0..20_000 {
            // Few different bytes, so that there are branches everywhere.
            let mut part = || (0..8).fold(0, |part, _| part << 8 | u64::from(rng.u8(..2) * rng.u8(..3)));
            let id = StreamId::new(part(), part());
            let was_there = ids.remove(&id).is_some();
            let without = count_ids(&ids);
            let more = nodes_for(&ids, id);
            ids.insert(id, node());
            assert_eq!(count_ids(&ids), without + more, "{id} in {ids:?}");
            if was_there || ids.len() > 40 {
                ids.remove(&id);
            }
        }
    }

    fn node() -> Arc<StreamNode> {
        Arc::new(StreamNode::new::<&[u8], &[u8]>(&[], 0))
    }
}
