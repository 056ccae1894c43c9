//! Writes the FT.SEARCH reply.

use crate::expression::significant;
use crate::hits::{Hit, SearchHits, SortValue};
use crate::request::{ReplyFields, SearchRequest};
use keyspace::types::number::double_text;
use protocol::{ReplyWriter, RespVersion};

impl SearchRequest {
    /// Appends the reply for the result of [`SearchRequest::page`].
    pub fn reply(&self, page: &SearchHits, out: &mut Vec<u8>, resp3: bool) {
        let total = i64::try_from(page.total).unwrap_or(i64::MAX);
        let reply = &mut reply_to(out, resp3);
        let parts = 1 + usize::from(self.with_scores) + usize::from(self.with_sort_keys);
        let parts = parts + usize::from(self.with_payloads) + usize::from(self.content.is_some());
        if !resp3 {
            reply.array(1 + parts * page.hits.len());
            reply.integer(total);
            return page.hits.iter().for_each(|hit| self.write_hit(hit, reply));
        }
        reply.map(5);
        reply.simple("attributes");
        reply.array(0);
        reply.simple("format");
        reply.simple("STRING");
        reply.simple("results");
        reply.array(page.hits.len());
        for hit in &page.hits {
            reply.map(parts + 1);
            self.write_hit(hit, reply);
            reply.simple("values");
            reply.array(0);
        }
        reply.simple("total_results");
        reply.integer(total);
        reply.simple("warning");
        reply.array(0);
    }

    fn write_hit(&self, hit: &Hit, reply: &mut ReplyWriter<'_>) {
        let label = |reply: &mut ReplyWriter<'_>, name| {
            if reply.resp == RespVersion::V3 {
                reply.simple(name);
            }
        };
        label(reply, "id");
        reply.bulk(&hit.key);
        if self.with_scores {
            label(reply, "score");
            write_score(hit, reply);
        }
        if self.with_payloads {
            label(reply, "payload");
            reply.bulk_or_null(hit.payload.as_deref());
        }
        if self.with_sort_keys {
            label(reply, "sortkey");
            let stored = hit.fields.first().and_then(|(_, value)| value.as_deref());
            let stored = stored.filter(|_| self.shows_stored_sort_key);
            match &hit.sort_value {
                SortValue::Number(_) if stored.is_some() => {
                    reply.bulk(&[b"$", stored.unwrap_or_default()].concat())
                }
                SortValue::Number(number) => reply.bulk(format!("#{}", significant(*number, 17)).as_bytes()),
                SortValue::Text(text) => reply.bulk(&[b"$", &text[..]].concat()),
                SortValue::Missing => reply.null(),
            }
        }
        if let Some(content) = &self.content {
            label(reply, "extra_attributes");
            write_fields(content, hit, reply);
        }
    }
}

pub(crate) fn reply_to(out: &mut Vec<u8>, resp3: bool) -> ReplyWriter<'_> {
    ReplyWriter::new(out, if resp3 { RespVersion::V3 } else { RespVersion::V2 })
}

fn write_score(hit: &Hit, reply: &mut ReplyWriter<'_>) {
    let score = double_text(hit.score);
    let Some((formula, terms)) = hit.explanation.split_first() else { return reply.double_text(&score) };
    reply.array(2);
    reply.double_text(&score);
    reply.array(2);
    reply.bulk(formula);
    reply.array(terms.len());
    terms.iter().for_each(|term| reply.bulk(term));
}

fn write_fields(content: &ReplyFields, hit: &Hit, reply: &mut ReplyWriter<'_>) {
    let distances = content.distances.iter().filter_map(|(name, place)| Some((name, hit.distance(*place)?)));
    reply.map(distances.clone().count() + hit.fields.len());
    for (name, distance) in distances {
        reply.bulk(name);
        reply.bulk(significant(distance, 12).as_bytes());
    }
    for (name, value) in &hit.fields {
        reply.bulk(name);
        reply.bulk_or_null(value.as_deref());
    }
}
