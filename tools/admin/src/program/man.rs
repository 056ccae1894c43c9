//! `balas man`: writes a man page for each command.

use super::{about, guide, help, tree, walk};
use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use common::{Error, print_line};
use std::path::Path;
use std::{fs, io};

pub(crate) fn write_all(directory: &Path) -> Result<(), Error> {
    fs::create_dir_all(directory).map_err(|error| Error::file("create", directory, error))?;
    let tree = tree();
    let commands = walk(&tree);
    for command in &commands {
        let path = directory.join(format!("{}.1", page_name(command)));
        page(command)
            .and_then(|page| fs::write(&path, page))
            .map_err(|error| Error::file("write", path, error))?;
    }
    print_line!("Wrote {} man pages to {}.", commands.len(), directory.display());
    Ok(())
}

fn page_name(command: &Command) -> &str {
    command.get_display_name().unwrap_or(command.get_name())
}

pub(super) fn page(command: &Command) -> io::Result<Vec<u8>> {
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let described = command
        .clone()
        .override_usage(help::usage(command))
        .long_about(format!("{}.\n\n{notes}", about(command)).trim_end().to_owned())
        .after_help(None)
        .mut_subcommands(|inner| inner.hide(true));
    let mut page = Vec::new();
    Man::new(described)
        .title(page_name(command).to_uppercase())
        .source(concat!("Balas ", env!("CARGO_PKG_VERSION")))
        .render(&mut page)?;

    let mut rest = Roff::new();
    for (title, commands) in guide::groups(command) {
        rest.control("SH", [title.to_uppercase().as_str()]);
        for inner in commands {
            rest.control("TP", []).text([bold(page_name(inner)), roman("(1)")]).text([roman(about(inner))]);
        }
    }
    rest.control("SH", ["EXAMPLES"]).control("nf", []);
    for example in guide::examples(command) {
        rest.text([roman(example)]);
    }
    rest.control("fi", []).to_writer(&mut page)?;
    Ok(page)
}
