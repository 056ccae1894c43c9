//! Applies changes to the index catalog, which holds index definitions, aliases and word lists. In a cluster, a change
//! first waits for this node's *turn*, a temporary lock granted by a majority of the masters.

use super::common::{merge, unknown_index};
use super::permissions::{self, IndexOperation};
use crate::common::prelude::*;
use indexing::{JobKind, SearchError};
use persistence::index_catalog::{CatalogEdit, IndexCatalog, RecordKind};
use protocol::{ReplyWriter, RespVersion};
use search::IndexDefinition;
use session::WaitCondition;
use store::IndexSet;

/// The catalog edits, and the integer to reply with (`None` replies OK).
pub(super) type CatalogEditResult = Result<(Vec<CatalogEdit>, Option<usize>), ReplyError>;

/// Applies the catalog change that `edit` computes, if the user may modify every index or alias in `names`.
pub(super) fn change(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    names: &[&[u8]],
    edit: impl FnOnce(&IndexSet) -> CatalogEditResult + Send + 'static,
) -> HandlerResult {
    let set = cx.server.data.indexes().current();
    for index in names.iter().filter_map(|name| set.resolve(name)) {
        permissions::check(cx, args, &index.definition, IndexOperation::Change)?;
    }
    let reply = |reply: &mut ReplyWriter<'_>, count: Option<usize>| match count {
        Some(count) => reply.integer(count as i64),
        None => reply.ok(),
    };
    // A transaction cannot wait for this node's turn. Its change is applied locally and reaches the other masters
    // later.
    if !cx.may_wait() || !cx.server.searches.has_other_masters() {
        let (mut edits, count) = edit(&set)?;
        // Skip records that would not change, such as untouched parts of a word list. Only a change coordinated with
        // other masters must rewrite them.
        edits.retain(|(kind, name, words)| {
            *kind == RecordKind::Alias || set.catalog.get(*kind, name).is_none_or(|own| own.words != *words)
        });
        drop(set);
        merge(cx, IndexCatalog::of_edits(edits, cx.server.searches.next_version()));
        reply(&mut cx.reply, count);
        return Ok(());
    }
    let prefixes = |set: &IndexSet, name: &[u8]| Some(set.resolve(name)?.definition.prefixes().to_vec());
    let checked = names.iter().filter(|_| cx.session.is(SessionFlags::RESTRICTED));
    let checked: Vec<_> = checked.map(|name| (name.to_vec(), prefixes(&set, name))).collect();
    // Submit the job directly, because `reply_later` would run it under the search memory limit, which could abort the
    // change halfway.
    cx.server.searches.submit(JobKind::OtherNodes, None, cx.session, move |searches, out| {
        let count = searches.change_catalog(|set| {
            let change = edit(set)?;
            let are_permissions_checked = checked.iter().all(|(name, before)| prefixes(set, name) == *before);
            are_permissions_checked.then_some(change).ok_or(SearchError::Unsettled)
        })?;
        reply(&mut ReplyWriter::new(out, RespVersion::V2), count);
        Ok(())
    })?;
    cx.wait = Some(WaitCondition::Search);
    Ok(())
}

/// Applies the catalog change that `edit` computes for one index, whose name or alias is the command's first argument.
pub(super) fn change_index(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    edit: impl FnOnce(&IndexCatalog, &IndexDefinition) -> Result<Vec<CatalogEdit>, ReplyError> + Send + 'static,
) -> HandlerResult {
    let name = args.argv().get(1).to_vec();
    let db = cx.session.db();
    change(cx, args, &[args.argv().get(1)], move |set| {
        let index = set.resolve(&name).filter(|_| db == 0).ok_or_else(|| unknown_index(&name))?;
        Ok((edit(&set.catalog, &index.definition)?, None))
    })
}
