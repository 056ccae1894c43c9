//! The snapshot format for HNSW graphs. Nodes are identified by the hash of their vector, so the graph and the keys can
//! be saved at different times.
//!
//! A graph is saved as a sequence of checksummed chunks, called parts:
//!
//! ```text
//!  part   0 (1 byte) │ name of the graph (8) │ node … │ XXH3 of the bytes before (8)
//!  node   number (4) │ XXH3 of the vector (8) │ count of levels (1) │ for each level: count (2), numbers of the targets (4 each)
//! ```

use super::points::PointStore;
use foldhash::HashMap;
use hnsw::{HnswGraph, MAX_LEVEL};
use roaring::RoaringBitmap;
use twox_hash::XxHash3_64;

const VERSION: u8 = 0;
/// The target size of a part. Parts are kept small because even a server that ignores them must read each one into
/// memory.
const PART_BYTES: usize = 256 << 10;
/// A saved graph is discarded and rebuilt if more than `1 / GONE_ONE_IN` of its vectors no longer exist.
const GONE_ONE_IN: usize = 4;

pub(crate) fn hash(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

fn head(name: u64) -> Vec<u8> {
    [&[VERSION][..], &name.to_le_bytes()].concat()
}

/// Serializes a graph as a sequence of parts.
pub(super) fn save<'a>(
    name: u64,
    graph: &'a HnswGraph,
    points: &'a PointStore,
    unlinked: &'a RoaringBitmap,
) -> impl Iterator<Item = Vec<u8>> {
    let mut nodes = points.slab.iter().filter(|(id, _)| !unlinked.contains(*id)).peekable();
    std::iter::from_fn(move || {
        nodes.peek()?;
        let mut part = head(name);
        while let Some((id, point)) = nodes.next_if(|_| part.len() < PART_BYTES) {
            part.extend(id.to_le_bytes());
            part.extend(hash(&point.vector.bytes).to_le_bytes());
            part.push(graph.levels(id).count() as u8);
            for targets in graph.levels(id) {
                part.extend((targets.len() as u16).to_le_bytes());
                part.extend(targets.iter().flat_map(|target| target.to_le_bytes()));
            }
        }
        part.extend(hash(&part).to_le_bytes());
        Some(part)
    })
}

struct SavedNode<'a> {
    /// The node's current ID, or `None` if its vector no longer exists.
    id: Option<u32>,
    levels: Vec<&'a [[u8; 4]]>,
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

/// Parses the saved nodes, keyed by their saved IDs.
fn read<'a>(name: u64, parts: &'a [Vec<u8>], points: &PointStore) -> Option<HashMap<[u8; 4], SavedNode<'a>>> {
    let mut ids: HashMap<u64, u32> =
        points.slab.iter().map(|(id, point)| (hash(&point.vector.bytes), id)).collect();
    let head = head(name);
    let mut nodes = HashMap::default();
    for part in parts.iter().filter(|part| part.starts_with(&head)) {
        let (bytes, _) = part.split_last_chunk().filter(|(bytes, sum)| hash(bytes).to_le_bytes() == **sum)?;
        let input = &mut bytes.get(head.len()..)?;
        while !input.is_empty() {
            let number = take(input)?;
            let id = ids.remove(&u64::from_le_bytes(take(input)?));
            let [count] = take(input).filter(|&[count]| (1..=MAX_LEVEL + 1).contains(&count.into()))?;
            let levels = (0..count).map(|_| {
                let len = usize::from(u16::from_le_bytes(take(input)?));
                Some(input.split_off(..4 * len)?.as_chunks().0)
            });
            nodes.insert(number, SavedNode { id, levels: levels.collect::<Option<_>>()? });
        }
    }
    Some(nodes)
}

/// Restores the saved links into `graph`, whose nodes must be reserved but not linked yet. Returns the graph and the
/// IDs of the restored nodes, or `None` if the data is corrupt or too many saved vectors no longer exist.
pub(super) fn restore(
    name: u64,
    parts: &[Vec<u8>],
    mut graph: HnswGraph,
    points: &PointStore,
) -> Option<(HnswGraph, RoaringBitmap)> {
    let nodes = read(name, parts, points)?;
    let mut kept = Vec::from_iter(nodes.values().filter_map(|node| Some((node.id?, &node.levels))));
    if kept.is_empty() || GONE_ONE_IN * (nodes.len() - kept.len()) > nodes.len() {
        return None;
    }
    kept.sort_unstable_by_key(|(id, _)| *id);
    kept.iter().for_each(|(id, levels)| graph.restore_node(*id, levels.len() - 1));
    for (id, levels) in &kept {
        for (level, targets) in levels.iter().enumerate() {
            let node_at = |number| nodes.get(number).filter(|node| node.levels.len() > level);
            let targets: Vec<&SavedNode<'_>> = targets.iter().map(node_at).collect::<Option<_>>()?;
            targets.iter().filter_map(|target| target.id).for_each(|to| graph.restore_link(*id, to, level));
            for gone in targets.iter().filter(|target| target.id.is_none()) {
                let beyond =
                    Vec::from_iter(gone.levels[level].iter().filter_map(|number| node_at(number)?.id));
                graph.bridge(points, *id, &beyond, level);
            }
        }
    }
    kept.iter().for_each(|(id, _)| graph.ensure_incoming_link(points, *id));
    Some((graph, kept.iter().map(|(id, _)| *id).collect()))
}
