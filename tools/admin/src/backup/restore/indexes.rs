//! Creates the search indexes of a backup, with the commands that stock servers have too.

use super::target::Target;
use crate::error::Error;
use client::printable;
use persistence::index_catalog::{Catalog, Kind};

/// An index or alias that the target refuses is only reported: it may have one with that name, or no search.
pub fn create(target: &mut Target, catalog: &Catalog) -> Result<(), Error> {
    for (kind, what, command) in
        [(Kind::Index, "search index", "FT.CREATE"), (Kind::Alias, "alias", "FT.ALIASADD")]
    {
        for (name, record) in catalog.iter(kind) {
            let words = [command.as_bytes(), name].into_iter().chain(record.words.iter().map(Vec::as_slice));
            let words: Vec<&[u8]> = words.collect();
            // In a cluster, the first master tells the others.
            target.retry(|target| {
                let Some(master) = target.masters.first_mut() else { return Ok(()) };
                let Err(error) = master.client.request(&words).map_err(Error::from) else { return Ok(()) };
                let Some(reply) = error.reply().filter(|reply| !reply.starts_with("READONLY")) else {
                    return Err(error);
                };
                print_line!(
                    "The {what} '{}' is not created: {}",
                    printable(name),
                    printable(reply.as_bytes())
                );
                Ok(())
            })?;
        }
    }
    Ok(())
}
