//! Dialects: groups of Redis and Valkey versions that read the same formats. Each [codec](super::types) knows how to
//! encode its type in each dialect.

mod commands;

/// The formats that a group of Redis or Valkey versions can read. Each dialect also reads those to its left:
///
/// ```text
///                     ┌─ Redis74 ── Redis88 ── Redis812
///  Redis70 ── Redis72 ┤
///                     └─ Valkey8 ── Valkey90, Valkey9 ── Valkey92
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    Redis70,
    Redis72,
    /// Redis 7.4 to 8.6.
    Redis74,
    /// Redis 8.8 and 8.10.
    Redis88,
    Redis812,
    /// The same formats as Redis 7.2, but upgrades to a Valkey dialect when data needs a newer format.
    Valkey8,
    /// Valkey 9.1.
    Valkey9,
    /// Valkey 9.0, which differs from 9.1 only in how it encodes the trailing lengths ([backlens](Dialect::backlens))
    /// of some listpack elements.
    Valkey90,
    Valkey92,
}

/// The two lines of development since Redis 7.2. Neither can read the formats that the other has added since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerFamily {
    Redis,
    Valkey,
}

/// The beginning of an RDB file: a magic word and a version.
pub(super) type RdbHeader = [u8; 9];

/// The properties of one dialect.
struct DialectInfo {
    /// The name and version of the oldest server that uses this dialect.
    server: &'static str,
    /// The fork that the dialect belongs to, or `None` if it predates the split.
    fork: Option<ServerFamily>,
    header: &'static RdbHeader,
    /// The RDB version, as written in the file header and the footer of a DUMP payload.
    version: u16,
    /// The name and value of the AUX field that identifies a file's writer.
    producer: (&'static str, &'static str),
}

#[rustfmt::skip]
const TABLE: [DialectInfo; 9] = {
    use ServerFamily::{Redis, Valkey};
    const fn row(
        server: &'static str, fork: Option<ServerFamily>, header: &'static RdbHeader, version: u16,
        producer: (&'static str, &'static str),
    ) -> DialectInfo {
        DialectInfo { server, fork, header, version, producer }
    }
    [
        row("Redis 7.0",  None,         b"REDIS0010", 10, ("redis-ver", "7.0.0")),
        row("Redis 7.2",  None,         b"REDIS0011", 11, ("redis-ver", "7.2.4")),
        row("Redis 7.4",  Some(Redis),  b"REDIS0012", 12, ("redis-ver", "7.4.0")),
        row("Redis 8.8",  Some(Redis),  b"REDIS0014", 14, ("redis-ver", "8.8.0")),
        row("Redis 8.12", Some(Redis),  b"REDIS0017", 17, ("redis-ver", "8.12.0")),
        row("Valkey 8",   Some(Valkey), b"REDIS0011", 11, ("valkey-ver", "8.0.0")),
        row("Valkey 9",   Some(Valkey), b"VALKEY080", 80, ("valkey-ver", "9.1.0")),
        row("Valkey 9.0", Some(Valkey), b"VALKEY080", 80, ("valkey-ver", "9.0.0")),
        row("Valkey 9.2", Some(Valkey), b"VALKEY081", 81, ("valkey-ver", "9.2.0")),
    ]
};

impl Dialect {
    pub const ALL: [Dialect; 9] = {
        use Dialect::*;
        [Redis70, Redis72, Redis74, Redis88, Redis812, Valkey8, Valkey9, Valkey90, Valkey92]
    };

    /// The dialect of a file with both path hashes, which only Valkey has, and arrays or expiring set members, which only
    /// Redis has. The latter keep their type bytes, which this dialect leaves unused. Only Balas can load such a file.
    pub const FOR_MIXED_DATA: Dialect = Dialect::Valkey92;

    const fn formats(self) -> &'static DialectInfo {
        &TABLE[self as usize]
    }

    /// Returns the name of the oldest server that reads this dialect.
    pub const fn server(self) -> &'static str {
        self.formats().server
    }

    /// Returns the dialect's name as used in the `rdb-dialect` directive.
    pub fn name(self) -> String {
        self.server().to_ascii_lowercase().replace(' ', "-")
    }

    /// Returns the fork, or `None` if the dialect predates the split between Redis and Valkey.
    pub const fn fork(self) -> Option<ServerFamily> {
        self.formats().fork
    }

    pub const fn header(self) -> &'static RdbHeader {
        self.formats().header
    }

    pub const fn version(self) -> u16 {
        self.formats().version
    }

    /// Returns the AUX field by which [`Dialect::of_producer`] recognizes the dialect.
    pub const fn producer(self) -> (&'static str, &'static str) {
        self.formats().producer
    }

    /// Whether servers of this dialect can read data written in `other`.
    pub fn reads(self, other: Dialect) -> bool {
        let is_common = other.version() <= Dialect::Redis72.version();
        other.version() <= self.version() && (is_common || other.fork() == self.fork())
    }

    /// Returns whether this dialect reads at least one of the dialects in `oldest`.
    pub fn reads_any(self, oldest: &[Dialect]) -> bool {
        oldest.iter().any(|&other| self.reads(other))
    }

    /// Returns the dialect of a server with this version, such as `8.0.1`.
    pub fn of_server(fork: ServerFamily, version: &[u8]) -> Option<Dialect> {
        let numbers = std::str::from_utf8(version).ok()?.split('.').map(|number| number.parse().ok());
        let [major, minor, _patch]: [u8; 3] = numbers.collect::<Option<Vec<u8>>>()?.try_into().ok()?;
        Some(match (fork, (major, minor)) {
            // A development build's version number (255) does not indicate which formats it reads, so use the newest
            // dialect common to both forks.
            (_, (u8::MAX, _)) => Dialect::Redis72,
            (ServerFamily::Valkey, (10.., _) | (9, 2..)) => Dialect::Valkey92,
            (ServerFamily::Valkey, (9, 1)) => Dialect::Valkey9,
            (ServerFamily::Valkey, (9, 0)) => Dialect::Valkey90,
            (ServerFamily::Valkey, _) => Dialect::Valkey8,
            (ServerFamily::Redis, (9.., _) | (8, 12..)) => Dialect::Redis812,
            (ServerFamily::Redis, (8, 8..)) => Dialect::Redis88,
            (ServerFamily::Redis, (8, _) | (7, 4..)) => Dialect::Redis74,
            (ServerFamily::Redis, (7, 0)) => Dialect::Redis70,
            // This arm also covers versions before 7.0. They cannot read any dialect, so `Redis70` would not help them.
            (ServerFamily::Redis, _) => Dialect::Redis72,
        })
    }

    /// Returns the dialect of a file's writer from a `redis-ver` or `valkey-ver` AUX field, or `None` for other fields.
    pub fn of_producer(name: &[u8], value: &[u8]) -> Option<Dialect> {
        match name {
            b"redis-ver" => Dialect::of_server(ServerFamily::Redis, value),
            b"valkey-ver" => Dialect::of_server(ServerFamily::Valkey, value),
            _ => None,
        }
    }

    /// Returns the fork's newest dialect, which `rdb-version-check relaxed` assumes for unknown versions.
    pub const fn newest_of(fork: ServerFamily) -> Dialect {
        match fork {
            ServerFamily::Redis => Dialect::Redis812,
            ServerFamily::Valkey => Dialect::Valkey92,
        }
    }

    /// Returns the oldest dialect that can read the given RDB version, or `None` if the version is unknown.
    pub fn of_version(version: u32) -> Option<Dialect> {
        let newest_of_redis = u32::from(Dialect::newest_of(ServerFamily::Redis).version());
        let reads = |dialect: &Dialect| match u32::from(dialect.version()) {
            own if own > newest_of_redis => version == own,
            own => version <= own,
        };
        Dialect::ALL.into_iter().find(reads)
    }
}

#[cfg(test)]
mod tests {
    use super::Dialect::*;
    use super::*;

    #[test]
    fn each_row_is_recognized_by_what_it_writes() {
        for dialect in Dialect::ALL {
            let (name, value) = dialect.producer();
            assert_eq!(Dialect::of_producer(name.as_bytes(), value.as_bytes()), Some(dialect));
            assert!(dialect.header().ends_with(format!("{:03}", dialect.version()).as_bytes()));
            assert!(dialect.reads(Dialect::of_version(dialect.version().into()).unwrap()));
        }
        assert_eq!(
            [13, 15, 18, 79, 82].map(Dialect::of_version),
            [Some(Redis88), Some(Redis812), None, None, None]
        );
    }
}
