//! The constants of the RDB format. `docs/internals/formats.md` explains them.

/// The magic strings that start a file. The version's digits fill the rest of the header.
pub const REDIS_MAGIC: &[u8] = b"REDIS";
pub const VALKEY_MAGIC: &[u8] = b"VALKEY";
/// Valkey 9.2: the magic string of a file with whole-file compression.
pub const COMPRESSED_MAGIC: &[u8] = b"VCS";

/// The first byte of a record that is not a key.
pub mod opcode {
    /// Redis Enterprise: LRU information for the next key, in a database that uses flash storage.
    pub const RAM_LRU: u8 = 107;
    /// Redis Enterprise: a slot number.
    pub const SLOT_NUMBER: u8 = 121;
    /// Redis 8.12: marks the next key as protected from eviction by the BLESS command.
    pub const NO_EVICT: u8 = 241;
    /// Redis 8.10: a hash template, which is a list of field names shared by several hashes.
    pub const HASH_TEMPLATE: u8 = 242;
    /// Valkey 9.2: a command that the master received during a forkless full sync.
    pub const COMMAND: u8 = 242;
    /// Valkey 9: the name and slot ranges of an atomic slot import in progress.
    pub const SLOT_IMPORT: u8 = 243;
    /// Since Redis 7.4, in cluster mode: the slot, its number of keys, and the number of keys with an expire time.
    pub const SLOT_INFO: u8 = 244;
    pub const FUNCTION2: u8 = 245;
    /// A function in the format used by Redis 7.0 release candidates.
    pub const FUNCTION_PRE_GA: u8 = 246;
    pub const MODULE_AUX: u8 = 247;
    pub const IDLE: u8 = 248;
    pub const FREQ: u8 = 249;
    pub const AUX: u8 = 250;
    pub const RESIZEDB: u8 = 251;
    pub const EXPIRETIME_MS: u8 = 252;
    pub const EXPIRETIME: u8 = 253;
    pub const SELECTDB: u8 = 254;
    pub const EOF: u8 = 255;
}

/// The first byte of a key's record, which gives the type and encoding of the value.
pub mod kind {
    pub const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    /// Scores as text.
    pub const ZSET: u8 = 3;
    pub const HASH: u8 = 4;
    /// Scores as binary doubles.
    pub const ZSET_2: u8 = 5;
    pub const MODULE_PRE_GA: u8 = 6;
    pub const MODULE_2: u8 = 7;
    pub const HASH_ZIPMAP: u8 = 9;
    pub const LIST_ZIPLIST: u8 = 10;
    pub const SET_INTSET: u8 = 11;
    pub const ZSET_ZIPLIST: u8 = 12;
    pub const HASH_ZIPLIST: u8 = 13;
    pub const LIST_QUICKLIST: u8 = 14;
    pub const STREAM_LISTPACKS: u8 = 15;
    pub const HASH_LISTPACK: u8 = 16;
    pub const ZSET_LISTPACK: u8 = 17;
    pub const LIST_QUICKLIST_2: u8 = 18;
    pub const STREAM_LISTPACKS_2: u8 = 19;
    pub const SET_LISTPACK: u8 = 20;
    pub const STREAM_LISTPACKS_3: u8 = 21;
    /// This type and the next were used by Redis 7.4 release candidates.
    pub const HASH_METADATA_PRE_GA: u8 = 22;
    pub const HASH_LISTPACK_EX_PRE_GA: u8 = 23;
    pub const HASH_METADATA: u8 = 24;
    pub const HASH_LISTPACK_EX: u8 = 25;
    /// Redis 8.6: a stream with deduplication records for idempotent XADD (IDMP state).
    pub const STREAM_LISTPACKS_4: u8 = 26;
    /// Redis 8.8: a stream with IDMP state and entries released by XNACK.
    pub const STREAM_LISTPACKS_5: u8 = 27;
    pub const ARRAY: u8 = 28;
    /// Redis 8.10: a hash's field names, followed by its values. The `_REF` types store a template ID instead of the
    /// names.
    pub const HASH_TEMPLATE_LISTPACK: u8 = 29;
    pub const HASH_TEMPLATE_LISTPACK_REF: u8 = 30;
    pub const HASH_TEMPLATE_ARRAY: u8 = 31;
    pub const HASH_TEMPLATE_ARRAY_REF: u8 = 32;
    /// Redis 8.12: a Roaring bitmap.
    pub const BITMAP: u8 = 33;
    /// Redis 8.12: this type and the next are sets with expiring members.
    pub const SET_LISTPACK_EX: u8 = 34;
    pub const SET_METADATA: u8 = 35;
    /// Redis 8.12: a rate limiter.
    pub const GCRA: u8 = 36;
    /// Valkey 9: a hash with expiring fields. From 22 on, Valkey and Redis assign the same numbers to different types.
    pub const HASH_2: u8 = 22;
    /// Valkey 9.2: a path hash.
    pub const PATH_HASH: u8 = 23;

    /// Returns the name of a type in the output of `redis-check-rdb`.
    pub fn name(kind: u8) -> &'static str {
        const NAMES: [&str; 37] = [
            "string",
            "list-linked",
            "set-hashtable",
            "zset-v1",
            "hash-hashtable",
            "zset-v2",
            "module-pre-release",
            "module-value",
            "",
            "hash-zipmap",
            "list-ziplist",
            "set-intset",
            "zset-ziplist",
            "hash-ziplist",
            "quicklist",
            "stream",
            "hash-listpack",
            "zset-listpack",
            "quicklist-v2",
            "stream-v2",
            "set-listpack",
            "stream-v3",
            "hash-hashtable-md-pre-release",
            "hash-listpack-md-pre-release",
            "hash-hashtable-md",
            "hash-listpack-md",
            "stream-v4",
            "stream-v5",
            "array",
            "hash-template-listpack",
            "hash-template-listpack-ref",
            "hash-template-array",
            "hash-template-array-ref",
            "bitmap",
            "set-listpack-md",
            "set-hashtable-md",
            "gcra",
        ];
        NAMES.get(usize::from(kind)).copied().unwrap_or("unknown")
    }
}

/// The format of a quicklist node.
pub mod container {
    /// One large element.
    pub const PLAIN: u64 = 1;
    /// A listpack.
    pub const PACKED: u64 = 2;
}

/// The format of a length: the highest two bits of its first byte.
pub mod length {
    pub const BITS_6: u8 = 0;
    pub const BITS_14: u8 = 1;
    /// A 32-bit length follows. This value is the whole first byte, not just its top two bits.
    pub const BITS_32: u8 = 0x80;
    /// A 64-bit length follows. This value is the whole first byte, not just its top two bits.
    pub const BITS_64: u8 = 0x81;
    /// Not a length. The lowest six bits are the [`encoding`](super::encoding) of a string.
    pub const ENCODED: u8 = 3;
}

/// The special string encodings, used in place of a plain length prefix.
pub mod encoding {
    pub const INT8: u8 = 0;
    pub const INT16: u8 = 1;
    pub const INT32: u8 = 2;
    pub const LZF: u8 = 3;
}

/// The opcodes of the items in a module value.
pub mod module {
    pub const EOF: u64 = 0;
    pub const SINT: u64 = 1;
    pub const UINT: u64 = 2;
    pub const FLOAT: u64 = 3;
    pub const DOUBLE: u64 = 4;
    pub const STRING: u64 = 5;

    /// The alphabet of module type names. An ID consists of nine 6-bit characters and a 10-bit version.
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    pub const VERSION_MAX: u64 = 1023;

    /// Packs a module type's name and encoding version into an ID.
    pub fn id(name: &str, version: u64) -> u64 {
        let bits = |letter| LETTERS.iter().position(|&known| known == letter).unwrap_or(0) as u64;
        name.bytes().fold(0, |id, letter| id << 6 | bits(letter)) << VERSION_MAX.count_ones() | version
    }

    /// Extracts the name from a module type ID.
    pub fn name(id: u64) -> String {
        (0..9).map(|index| char::from(LETTERS[(id >> (58 - 6 * index)) as usize & 63])).collect()
    }
}

/// The element types of a Redis 8.8 array.
pub mod array {
    pub const STRING: u64 = 0;
    pub const INT: u64 = 1;
    pub const DOUBLE: u64 = 2;
    pub const SHORT_STRING: u64 = 3;
}

/// The length of the version and the checksum at the end of a DUMP payload.
pub const FOOTER_BYTES: usize = 10;

/// The AUX field that holds the `value-compression` dictionary.
pub const DICTIONARY_FIELD: &[u8] = b"balas-dictionary";

/// The AUX field that describes an unfinished restore from a backup. Only `balas restore` interprets its contents.
pub const RESTORE_FIELD: &[u8] = b"balas-restore";
