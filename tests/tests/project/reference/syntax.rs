//! The syntax in the table of commands must be what their parsers accept.

use super::commands::all;
use crate::project::docs::{read, root};
use balas_tests::calls::{Stage, sections};
use commands::{ArgumentDoc, ArgumentKind, arguments_of};
use std::collections::BTreeSet;

/// Calls with the options that `tests/data/calls.txt` lacks, and that no stock server of the tests documents.
const LONG_CALLS: &[&str] = &[
    "FT.CREATE all ON HASH PREFIX 2 a b FILTER @n>0 LANGUAGE german LANGUAGE_FIELD l SCORE 0.5 SCORE_FIELD s PAYLOAD_FIELD p \
     STOPWORDS 0 TEMPORARY 900 SKIPINITIALSCAN MAXTEXTFIELDS NOOFFSETS NOHL NOFREQS INDEXALL ENABLE SCHEMA \
     t AS u TEXT WEIGHT 2 NOSTEM PHONETIC dm:en WITHSUFFIXTRIE INDEXEMPTY INDEXMISSING SORTABLE UNF \
     c TAG SEPARATOR ; CASESENSITIVE n NUMERIC SORTABLE NOINDEX g GEO \
     v VECTOR HNSW 18 TYPE INT8 DIM 2 DISTANCE_METRIC IP INITIAL_CAP 1 BLOCK_SIZE 1 M 4 EF_CONSTRUCTION 9 EF_RUNTIME 9 \
     EPSILON 0.1 INDEXMISSING",
    "FT.ALTER all SKIPINITIALSCAN SCHEMA ADD w VECTOR SVS-VAMANA 18 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 GRAPH_MAX_DEGREE 8 \
     CONSTRUCTION_WINDOW_SIZE 9 SEARCH_WINDOW_SIZE 9 TRAINING_THRESHOLD 1024 REDUCE 2 COMPRESSION LeanVec4x8",
    "FT.SEARCH all * NOCONTENT GEOFILTER g 1 2 3 KM",
    "FT.DROPINDEX all DD _FORCEKEEPDOCS",
    "FT.SEARCH idx b WITHSCORES EXPLAINSCORE WITHPAYLOADS WITHSORTKEYS RETURN 3 n AS m SORTBY n DESC LIMIT 0 1 FILTER n 0 1 \
     HIGHLIGHT FIELDS 1 text TAGS a b SUMMARIZE FIELDS 1 text FRAGS 1 LEN 2 SEPARATOR ; VERBATIM NOSTOPWORDS SLOP 1 INORDER \
     LANGUAGE german INKEYS 1 a INFIELDS 1 text EXPANDER SBSTEM SCORER BM25STD.TANH BM25STD_TANH_FACTOR 2 PAYLOAD a WITHCOUNT \
     FORMAT STRING TIMEOUT 0 PARAMS 2 a b DIALECT 2",
    "FT.EXPLAIN idx $a VERBATIM LIMIT 0 1 PARAMS 2 a b DIALECT 2",
    "FT.AGGREGATE idx * ADDSCORES LOAD 3 n AS m APPLY 1 AS a FILTER @a GROUPBY 0 REDUCE COUNT 0 AS c REDUCE SUM 1 @a \
     SORTBY 2 @c ASC MAX 5 LIMIT 0 1 WITHCURSOR COUNT 1 MAXIDLE 9 NOSORT VERBATIM WITHOUTCOUNT DIALECT 2",
    "FT.HYBRID idx SEARCH b SCORER BM25 YIELD_SCORE_AS s VSIM @v $v KNN 4 K 1 SHARD_K_RATIO 1 FILTER b POLICY BATCHES \
     BATCH_SIZE 1 YIELD_SCORE_AS t COMBINE RRF 4 CONSTANT 1 WINDOW 2 YIELD_SCORE_AS u LIMIT 0 1 TIMEOUT 0 PARAMS 2 v abcd",
    "FT.HYBRID idx SEARCH b VSIM @v abcd RANGE 2 RADIUS 1 FILTER 1 b COMBINE LINEAR 6 ALPHA 1 BETA 1 WINDOW 2 WITHCURSOR",
    "FT.PROFILE idx HYBRID LIMITED QUERY SEARCH b VSIM @v abcd",
    "FT.SPELLCHECK idx b DISTANCE 2 TERMS INCLUDE words TERMS EXCLUDE words DIALECT 2",
    "BF.INSERT new CAPACITY 9 ERROR 0.1 NONSCALING ITEMS a",
    "JSON.SET k:j $.n 1 XX FPHA FP32 FORMAT JSON",
    "JSON.MERGE k:j $.n 2 FORMAT STRING",
    "HELLO 3",
    "JSON.GET k:j INDENT _ NEWLINE _ SPACE _ NOESCAPE FORMAT EXPAND1 $.a",
    "JSON.ARRPOP k:j FORMAT EXPAND $.a 0",
];

/// The files that parse the options of the commands of modules.
const PARSERS: [(&str, &str); 4] = [
    ("data/search/src", "options highlight vocabulary aggregate/syntax aggregate/hybrid vector/space"),
    ("data/search/src/definition", "mod field vector"),
    ("server/commands/src/search", "aggregations definitions documents queries word_lists"),
    (
        "server/commands/src/types",
        "json/arrays json/get json/inspect json/set json/values bloom/add bloom/mod cuckoo/add count_min top_k t_digest",
    ),
];

/// Words in these files that are refused, or are parts of replies.
const NO_OPTIONS: [&str; 4] = ["CMS", "GEOSHAPE", "TERM", "WITHSCHEMA"];

/// Positions in the words of a call.
type Positions = BTreeSet<usize>;

/// Returns where the arguments can end if they begin at one of the positions. Adjacent options can have any order.
fn ends_of_all(arguments: &[ArgumentDoc], words: &[&str], mut at: Positions) -> Positions {
    for group in arguments.chunk_by(|a, b| a.is_optional && b.is_optional) {
        for _ in group {
            let next = group.iter().flat_map(|argument| ends(argument, words, &at)).collect();
            at = if group[0].is_optional { &at | &next } else { next };
        }
    }
    at
}

fn ends(argument: &ArgumentDoc, words: &[&str], starts: &Positions) -> Positions {
    let step = |starts: &Positions, fits: &dyn Fn(&str) -> bool| -> Positions {
        starts.iter().filter(|&&at| words.get(at).is_some_and(|word| fits(word))).map(|at| at + 1).collect()
    };
    let once = |starts: &Positions, token: Option<&str>| {
        let at = token.map_or(starts.clone(), |token| step(starts, &|word| word.eq_ignore_ascii_case(token)));
        match &argument.kind {
            _ if at.is_empty() => at,
            ArgumentKind::Plain("pure-token") => at,
            ArgumentKind::Plain(_) => step(&at, &|_| true),
            ArgumentKind::Block(inner) => ends_of_all(inner, words, at),
            ArgumentKind::OneOf(inner) => inner.iter().flat_map(|choice| ends(choice, words, &at)).collect(),
        }
    };
    let mut found = once(starts, argument.token);
    let mut new = found.clone();
    while argument.is_multiple && !new.is_empty() {
        new = &once(&new, argument.token.filter(|_| argument.repeats_token)) - &found;
        found.extend(&new);
    }
    found
}

fn fewest_words(arguments: &[ArgumentDoc]) -> usize {
    let of_value = |argument: &ArgumentDoc| match &argument.kind {
        ArgumentKind::Plain(kind) => usize::from(*kind != "pure-token"),
        ArgumentKind::Block(inner) => fewest_words(inner),
        ArgumentKind::OneOf(inner) => inner.chunks(1).map(fewest_words).min().expect("a choice"),
    };
    let required = arguments.iter().filter(|argument| !argument.is_optional);
    required.map(|argument| usize::from(argument.token.is_some()) + of_value(argument)).sum()
}

pub(super) fn add_tokens(arguments: &[ArgumentDoc], tokens: &mut BTreeSet<&str>) {
    for argument in arguments {
        tokens.extend(argument.token);
        if let ArgumentKind::Block(inner) | ArgumentKind::OneOf(inner) = &argument.kind {
            add_tokens(inner, tokens);
        }
    }
}

#[test]
fn each_syntax_fits_the_arity() {
    let mut wrong = all();
    wrong.retain(|name, command| {
        let (arguments, arity) = (arguments_of(command.docs.syntax), command.spec.arity);
        let fits = match usize::try_from(arity) {
            Ok(words) => name.split(' ').count() + fewest_words(&arguments) == words,
            // QUIT ignores its arguments.
            Err(_) => !arguments.is_empty() || !command.subcommands.is_empty() || name == "QUIT",
        };
        !fits
    });
    assert!(wrong.is_empty(), "{:?}", wrong.keys());
}

#[test]
fn the_calls_of_all_commands_fit_their_syntax() {
    let (commands, calls) = (all(), sections(&["dataset", "keys", "server", "last", "cluster"]));
    let mut wrong = Vec::from_iter(calls.iter().map(|call| call.line).chain(LONG_CALLS.iter().copied()));
    // This option is for `balas memory`, and the suite of Redis expects the hints of SCAN without it.
    wrong.retain(|line| !line.starts_with("SCAN 0 USAGE "));
    wrong.retain(|line| {
        let words = Vec::from_iter(line.split(' '));
        let named = |len| Some((len, commands.get(&words.get(..len)?.join(" "))?));
        let (start, command) = named(2).or_else(|| named(1)).expect("a command");
        !ends_of_all(&arguments_of(command.docs.syntax), &words, [start].into()).contains(&words.len())
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_long_calls_work() {
    let mut stage = Stage::standalone(&[]);
    let mut replies = Vec::from_iter(LONG_CALLS.iter().map(|line| (line, stage.admin.call_line(line))));
    replies.retain(|(_, reply)| reply.is_error());
    assert!(replies.is_empty(), "{replies:?}");
}

#[test]
fn each_keyword_in_the_parsers_of_modules_is_in_a_syntax() {
    let mut known = BTreeSet::from(NO_OPTIONS);
    for command in all().values().filter(|command| command.spec.group.module().is_some()) {
        add_tokens(&arguments_of(command.docs.syntax), &mut known);
    }
    // Options that begin with `_` are for other nodes.
    let is_keyword = |text: &&str| {
        text.starts_with(char::is_uppercase)
            && text.chars().all(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_' | '-'))
    };
    for (dir, files) in PARSERS {
        for file in files.split(' ') {
            let source = read(&root().join(format!("{dir}/{file}.rs")));
            let missing = &source.split('"').filter(is_keyword).collect::<BTreeSet<_>>() - &known;
            assert!(missing.is_empty(), "{dir}/{file}.rs: {missing:?}");
        }
    }
}
