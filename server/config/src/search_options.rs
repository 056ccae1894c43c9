//! Maps the option names used by FT.CONFIG and `loadmodule` to the `search-*` directives.

pub const SEARCH_OPTIONS: &[(&str, &str)] = &[
    ("TIMEOUT", "search-timeout"),
    ("DEFAULT_DIALECT", "search-default-dialect"),
    ("CURSOR_MAX_IDLE", "search-cursor-max-idle"),
    ("INDEX_CURSOR_LIMIT", "search-index-cursor-limit"),
    ("ON_TIMEOUT", "search-on-timeout"),
    ("MAXSEARCHRESULTS", "search-max-search-results"),
    ("MAXAGGREGATERESULTS", "search-max-aggregate-results"),
    ("MAXEXPANSIONS", "search-max-prefix-expansions"),
    ("MAXPREFIXEXPANSIONS", "search-max-prefix-expansions"),
    ("MINPREFIX", "search-min-prefix"),
    ("MINSTEMLEN", "search-min-stem-len"),
    ("MIN_PHONETIC_TERM_LEN", "search-min-phonetic-term-len"),
    ("WORKERS", "search-workers"),
    ("MAXDOCTABLESIZE", "search-max-doctablesize"),
    ("FORK_GC_RUN_INTERVAL", "search-fork-gc-run-interval"),
    ("FORK_GC_CLEAN_THRESHOLD", "search-fork-gc-clean-threshold"),
    ("ENABLE_UNSTABLE_FEATURES", "search-enable-unstable-features"),
];

pub fn search_directive(option: &[u8]) -> Option<&'static str> {
    SEARCH_OPTIONS.iter().find(|(name, _)| option.eq_ignore_ascii_case(name.as_bytes())).map(|row| row.1)
}
