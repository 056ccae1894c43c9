//! The RDB codec for lists. A list is always written as a quicklist, even if it is a single listpack in memory.

use super::prelude::*;
use crate::aof::commands::batches;
use crate::rdb::encode::{put_len, put_lzf_header};
use crate::rdb::format::container;
use keyspace::listpack::{AMBIGUOUS_LEN_MIN, BacklenEncoding, Listpack, is_ambiguous};
use keyspace::types::list::{ListEncodingView, ListEnd, ListValue, Node, Quicklist};
use std::borrow::Borrow;

impl ValueCodec for ListValue {
    const FEATURES: &'static [DialectFeature] = &[];

    fn feature(&self) -> Option<&'static DialectFeature> {
        None
    }

    fn kind(&self, _: Dialect) -> u8 {
        kind::LIST_QUICKLIST_2
    }

    fn encode(&self, encoder: &Encoder, out: &mut StreamingBuffer<'_, '_>) {
        match self.encoding() {
            ListEncodingView::Listpack(pack) if pack.has_ambiguous_element() => {
                put_nodes(encoder, out, || [Node::packed(pack)].into_iter())
            }
            ListEncodingView::Listpack(pack) => {
                put_len(out, 1);
                put_len(out, container::PACKED);
                encoder.pack(out, pack);
            }
            ListEncodingView::Quicklist(quick) => put_nodes(encoder, out, || quick.nodes().iter()),
        }
    }

    fn decodes(form: RdbType) -> bool {
        matches!(form.kind, kind::LIST | kind::LIST_ZIPLIST | kind::LIST_QUICKLIST | kind::LIST_QUICKLIST_2)
    }

    fn decode(decoder: &mut Decoder<'_>, form: RdbType) -> Result<Option<DecodedValue>, RdbError> {
        let list = match form.kind {
            kind::LIST => elements(decoder)?,
            kind::LIST_ZIPLIST => list_of_ziplist(decoder)?,
            kind => quicklist(decoder, kind)?,
        };
        Ok(list.map(DecodedValue::of))
    }

    fn rebuild(&self, out: &mut StreamingBuffer<'_, '_>, key: &[u8]) {
        batches(out, b"RPUSH", key, self.texts().map(|text| [text]));
    }
}

fn put_nodes<I: Iterator<Item: Borrow<Node>>>(
    encoder: &Encoder,
    out: &mut StreamingBuffer<'_, '_>,
    nodes: impl Fn() -> I,
) {
    let mut count = 0;
    let mut has_ambiguous = false;
    for node in nodes() {
        let parts = split_at_ambiguous(node.borrow());
        has_ambiguous |= parts.is_some();
        count += parts.map_or(1, |parts| parts.len());
    }
    put_len(out, count as u64);
    for node in nodes() {
        let parts = has_ambiguous.then(|| split_at_ambiguous(node.borrow())).flatten();
        for node in parts.as_deref().unwrap_or(std::slice::from_ref(node.borrow())) {
            put_len(out, if node.is_plain() { container::PLAIN } else { container::PACKED });
            // As in Redis, a compressed node is saved compressed even if `rdbcompression` is off.
            if let Some(compressed) = node.as_compressed() {
                put_lzf_header(out, compressed.len(), node.uncompressed_bytes());
                out.extend_from_slice(compressed);
            } else {
                encoder.blob(out, &node.to_bytes());
            }
            out.flush_if_full();
        }
    }
}

/// Splits a node so that each *ambiguous* element gets its own plain node. Returns `None` if there is no such element.
///
/// Each listpack element ends with its own length, the *backlen*. For a few element sizes, server versions encode the
/// backlen differently, which makes such an element ambiguous. A plain node has no backlen, so every version can read
/// it.
fn split_at_ambiguous(node: &Node) -> Option<Vec<Node>> {
    if node.is_plain() || node.uncompressed_bytes() < AMBIGUOUS_LEN_MIN {
        return None;
    }
    let bytes = node.to_bytes();
    BacklenEncoding::of(&bytes)?;
    let pack = Listpack::from_bytes(bytes.into_owned()).ok()?;
    let elements = Vec::from_iter(pack.iter());
    let runs = elements.chunk_by(|&one, &next| !is_ambiguous(one) && !is_ambiguous(next));
    let nodes = runs.map(|run| {
        if is_ambiguous(run[0]) {
            return Node::plain(run[0].to_vec());
        }
        let mut part = Listpack::new();
        run.iter().for_each(|&element| part.push_back_element(element));
        Node::packed(&part)
    });
    Some(nodes.collect())
}

fn elements(decoder: &mut Decoder<'_>) -> Result<Option<ListValue>, RdbError> {
    let mut left = decoder.input.len()?;
    if left == 0 {
        return Ok(None);
    }
    let mut failed = None;
    let elements = std::iter::from_fn(|| {
        left = left.checked_sub(1)?;
        decoder.input.string().map_err(|error| failed = Some(error)).ok()
    });
    let list = ListValue::from_elements(elements, decoder.limits);
    failed.map_or(Ok(Some(list)), Err)
}

fn list_of_ziplist(decoder: &mut Decoder<'_>) -> Result<Option<ListValue>, RdbError> {
    let pack = decoder.ziplist("List ziplist integrity check failed.")?;
    let list = ListValue::from_elements(pack.iter().map(|element| element.to_text()), decoder.limits);
    Ok((!list.is_empty()).then_some(list))
}

fn quicklist(decoder: &mut Decoder<'_>, kind: u8) -> Result<Option<ListValue>, RdbError> {
    let mut quick = Quicklist::new(decoder.limits);
    let count = decoder.input.len()?;
    for _ in 0..count {
        match list_node(decoder, kind)? {
            // Skip empty nodes, which old versions of Redis could save because of a bug.
            ListNode::Packed(pack) if pack.is_empty() => {}
            ListNode::Packed(pack) if count == 1 => {
                return Ok(Some(ListValue::from_listpack(pack, decoder.limits)));
            }
            ListNode::Packed(pack) => quick.push_node(ListEnd::Tail, Node::packed(&pack)),
            ListNode::Plain(element) => quick.push_node(ListEnd::Tail, Node::plain(element)),
        }
    }
    Ok((!quick.is_empty()).then(|| ListValue::from_quicklist(quick, decoder.limits)))
}

fn list_node(decoder: &mut Decoder<'_>, kind: u8) -> Result<ListNode, RdbError> {
    if kind == kind::LIST_QUICKLIST {
        return decoder.ziplist("Ziplist integrity check failed.").map(ListNode::Packed);
    }
    match decoder.input.len()? {
        container::PACKED => decoder.listpack("Listpack integrity check failed.").map(ListNode::Packed),
        container::PLAIN => {
            let element = decoder.input.string()?;
            if element.is_empty() {
                return decoder.corrupt("Quicklist integrity check failed.");
            }
            Ok(ListNode::Plain(element))
        }
        _ => decoder.corrupt("Quicklist integrity check failed."),
    }
}

/// A quicklist node as stored in the file.
enum ListNode {
    Packed(Listpack),
    Plain(Vec<u8>),
}
