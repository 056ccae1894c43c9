//! The Redis 8 and Valkey types that Balas does not support, listed so that error messages can name them.

/// A data type that Balas does not support.
#[derive(PartialEq, Eq, Debug)]
pub struct UnsupportedType {
    /// The name that the TYPE command reports.
    pub name: &'static str,
    /// The human-readable name, in plural form.
    pub title: &'static str,
    /// The type's commands, separated by spaces. A name that ends with a dot is a prefix.
    commands: &'static str,
}

const fn row(name: &'static str, title: &'static str, commands: &'static str) -> UnsupportedType {
    UnsupportedType { name, title, commands }
}

const TABLE: &[UnsupportedType] = &[
    row(
        "array",
        "arrays",
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop \
         arring arscan arseek arset",
    ),
    row(
        "vectorset",
        "vector sets",
        "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
    ),
    row("pathhash", "path hashes", "phget phgetall phmget phmset phpathexists phprefixes phset"),
    row("MBbloomCF", "Cuckoo filters", "cf."),
    row("CMSk-TYPE", "Count-Min sketches", "cms."),
    row("TopK-TYPE", "Top-K lists", "topk."),
    row("TDIS-TYPE", "t-digests", "tdigest."),
    row("TSDB-TYPE", "time series", "ts. timeseries."),
    row("bloomfltr", "the Bloom filters of Valkey", "bf.load"),
];

impl UnsupportedType {
    pub fn named(name: &str) -> Option<&'static UnsupportedType> {
        TABLE.iter().find(|absent| absent.name == name)
    }

    pub fn of_command(name: &[u8]) -> Option<&'static UnsupportedType> {
        let prefix = name.split_inclusive(|&byte| byte == b'.').next()?;
        let is_meant =
            |known: &str| [name, prefix].iter().any(|it| it.eq_ignore_ascii_case(known.as_bytes()));
        TABLE.iter().find(|absent| absent.commands.split(' ').any(is_meant))
    }
}
