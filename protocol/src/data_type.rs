//! The data types of Balas, Redis and Valkey, in one table that the server and all tools read.

use crate::module::Module;
use std::fmt;

/// The properties of a data type.
#[derive(Debug)]
pub struct TypeInfo {
    /// The name that the TYPE command reports.
    pub name: &'static str,
    /// The name for people, in plural form.
    pub title: &'static str,
    /// The module that provides the type in Redis, if Balas has that module built in.
    pub module: Option<Module>,
    /// The word with which a Balas node tells its peers that it can store the type. `None` if every server can.
    pub capability: Option<&'static str>,
    /// A command whose presence shows that a server can load the type.
    pub probe: &'static str,
    /// The command that returns the length of a value, and the unit of that length.
    pub length: Option<(&'static str, &'static str)>,
    /// If Balas lacks the type, its ACL category and commands, separated by spaces. A name that ends with a dot is a
    /// prefix.
    missing_commands: Option<&'static str>,
    /// Whether Valkey, with its modules, can load the type.
    pub is_in_valkey: bool,
    /// Whether COPY works for the type in Redis.
    pub has_stock_copy: bool,
}

const fn core(name: &'static str, title: &'static str, length: (&'static str, &'static str)) -> TypeInfo {
    TypeInfo {
        capability: None,
        length: Some(length),
        is_in_valkey: true,
        ..optional(name, title, "", length.0)
    }
}

/// A type that only some servers have.
const fn optional(
    name: &'static str,
    title: &'static str,
    capability: &'static str,
    probe: &'static str,
) -> TypeInfo {
    TypeInfo {
        name,
        title,
        module: None,
        capability: Some(capability),
        probe,
        length: None,
        missing_commands: None,
        is_in_valkey: false,
        has_stock_copy: true,
    }
}

impl TypeInfo {
    const fn sketch(self) -> TypeInfo {
        TypeInfo { module: Some(Module::Bloom), has_stock_copy: false, ..self }
    }

    const fn missing(self, commands: &'static str) -> TypeInfo {
        TypeInfo { missing_commands: Some(commands), ..self }
    }

    const fn in_valkey(self) -> TypeInfo {
        TypeInfo { is_in_valkey: true, ..self }
    }
}

macro_rules! data_types {
    ($($variant:ident: $info:expr;)+) => {
        /// A data type of any server.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum DataType {
            $($variant,)+
        }

        const TABLE: &[TypeInfo] = &[$($info,)+];

        impl DataType {
            pub const ALL: &[DataType] = &[$(DataType::$variant,)+];
        }
    };
}

data_types! {
    // These are in the order of `redis-cli --bigkeys`.
    List: core("list", "lists", ("LLEN", "items"));
    Hash: core("hash", "hashes", ("HLEN", "fields"));
    String: core("string", "strings", ("STRLEN", "bytes"));
    Stream: core("stream", "streams", ("XLEN", "entries"));
    Set: core("set", "sets", ("SCARD", "members"));
    ZSet: core("zset", "sorted sets", ("ZCARD", "members"));
    Json: TypeInfo { module: Some(Module::Json), ..optional("ReJSON-RL", "JSON documents", "ReJSON", "JSON.SET").in_valkey() };
    Bloom: TypeInfo {
        module: Some(Module::Bloom),
        length: Some(("BF.CARD", "items")),
        has_stock_copy: false,
        ..optional("MBbloom--", "Bloom filters", "bf", "BF.LOADCHUNK")
    };
    Cuckoo: optional("MBbloomCF", "Cuckoo filters", "balas-cuckoo", "CF.LOADCHUNK").sketch();
    CountMin: optional("CMSk-TYPE", "Count-Min sketches", "balas-cms", "CMS.INITBYDIM").sketch();
    TopK: optional("TopK-TYPE", "Top-K lists", "balas-topk", "TOPK.RESERVE").sketch();
    TDigest: optional("TDIS-TYPE", "t-digests", "balas-tdigest", "TDIGEST.CREATE").sketch();
    Array: TypeInfo {
        length: Some(("ARCOUNT", "elements")),
        ..optional("array", "arrays", "balas-array", "ARSET")
    };
    VectorSet: TypeInfo {
        module: Some(Module::VectorSet),
        length: Some(("VCARD", "members")),
        has_stock_copy: false,
        ..optional("vectorset", "vector sets", "balas-vectorset", "VADD")
    };
    TimeSeries: TypeInfo {
        module: Some(Module::TimeSeries),
        ..optional("TSDB-TYPE", "time series", "balas-timeseries", "TS.CREATE")
    };
    PathHash: TypeInfo {
        length: Some(("PHPATHCOUNT", "paths")),
        ..optional("pathhash", "path hashes", "balas-pathhash", "PHSET").in_valkey()
    };
    ValkeyBloom: optional("bloomfltr", "the Bloom filters of Valkey", "balas-bloomfltr", "BF.LOAD").in_valkey().missing("bf.load");
}

impl DataType {
    #[inline]
    pub const fn info(self) -> &'static TypeInfo {
        &TABLE[self as usize]
    }

    /// Returns the type with this reply to TYPE.
    pub fn named(name: &str) -> Option<DataType> {
        DataType::ALL.iter().copied().find(|of| of.info().name == name)
    }

    pub const fn is_supported(self) -> bool {
        self.info().missing_commands.is_none()
    }

    /// Returns the unsupported type that has this command, or this ACL category with its `@`.
    pub fn missing_with(name: &[u8]) -> Option<DataType> {
        let prefix = name.split_inclusive(|&byte| byte == b'.').next()?;
        let is_meant =
            |known: &str| [name, prefix].iter().any(|it| it.eq_ignore_ascii_case(known.as_bytes()));
        let has_name =
            |of: &DataType| of.info().missing_commands.is_some_and(|all| all.split(' ').any(is_meant));
        DataType::ALL.iter().copied().find(has_name)
    }

    /// Returns what a server needs for the type, such as "the module 'bf'".
    pub fn requirement(self) -> impl fmt::Display {
        let TypeInfo { title, module, capability, .. } = self.info();
        match module.map(Module::name) {
            Some(module) if *capability == Some(module) => format!("the module '{module}'"),
            Some(module) => format!("the module '{module}' with {title}"),
            None => format!("support for {title}"),
        }
    }
}

/// A set of the types that have a [capability](TypeInfo::capability).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct TypeSet(u32);

impl TypeSet {
    pub const NONE: TypeSet = TypeSet(0);

    /// Returns the types that this node can store.
    pub fn supported() -> TypeSet {
        let mut all = TypeSet::NONE;
        DataType::ALL.iter().filter(|of| of.is_supported()).for_each(|&of| all.insert(of));
        all
    }

    pub const fn contains(self, of: DataType) -> bool {
        self.0 & 1 << of as u8 != 0
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Adds a type, if it has a capability.
    #[inline]
    pub fn insert(&mut self, of: DataType) {
        self.0 |= u32::from(of.info().capability.is_some()) << of as u8;
    }

    pub const fn and(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 & other.0)
    }

    pub const fn without(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 & !other.0)
    }

    /// Adds the type that a peer has announced with this word. Ignores other words.
    pub fn note_capability(&mut self, word: &[u8]) {
        let has_word = |of: &&DataType| {
            of.info().capability.is_some_and(|own| own.as_bytes().eq_ignore_ascii_case(word))
        };
        DataType::ALL.iter().filter(has_word).for_each(|&of| self.insert(of));
    }

    pub fn capabilities(self) -> impl Iterator<Item = &'static str> {
        DataType::ALL.iter().filter(move |&&of| self.contains(of)).filter_map(|of| of.info().capability)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_capability_names_one_type() {
        for &of in DataType::ALL {
            let (mut announced, mut expected) = (TypeSet::NONE, TypeSet::NONE);
            announced.note_capability(of.info().capability.unwrap_or("bf-").as_bytes());
            expected.insert(of);
            assert_eq!((announced, DataType::named(of.info().name)), (expected, Some(of)));
        }
    }
}
