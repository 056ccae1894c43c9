//! The longer syntax strings of the FT commands, for COMMAND DOCS and the manual. The argument parsers are in the
//! `search` crate.
//!
//! The shared fragments are macros because `concat!` does not accept constants.

/// The fields of a schema.
macro_rules! fields {
    () => {
        "field{identifier [AS=name] type(\
            scalar{\
                kind(\
                    text{TEXT [WEIGHT=weight:double] [NOSTEM] [PHONETIC=matcher] [WITHSUFFIXTRIE] [INDEXEMPTY]}|\
                    tag{TAG [SEPARATOR=character] [CASESENSITIVE] [WITHSUFFIXTRIE] [INDEXEMPTY]}|\
                    NUMERIC|GEO) \
                [INDEXMISSING] [sortable{SORTABLE [UNF]}] [NOINDEX]}|\
            vector{VECTOR=algorithm(FLAT|HNSW|SVS-VAMANA) nargs:integer \
                TYPE=element(FLOAT32|FLOAT64|FLOAT16|BFLOAT16|INT8|UINT8) DIM=dimensions:integer \
                DISTANCE_METRIC=metric(L2|IP|COSINE) [INITIAL_CAP=vectors:integer] [BLOCK_SIZE=block:integer/vectors] \
                [graph(\
                    hnsw{[M=links:integer] [EF_CONSTRUCTION=construction:integer/size] [EF_RUNTIME=size:integer]}|\
                    vamana{[GRAPH_MAX_DEGREE=links:integer] [CONSTRUCTION_WINDOW_SIZE=construction:integer/size] \
                        [SEARCH_WINDOW_SIZE=size:integer] [TRAINING_THRESHOLD=vectors:integer] [REDUCE=dimensions:integer] \
                        [COMPRESSION=compression(NO_COMPRESSION|LVQ8|LVQ4|LVQ4x4|LVQ4x8|LeanVec4x8|LeanVec8x8)]})] \
                [EPSILON=epsilon:double] [INDEXMISSING]})}..."
    };
}

/// The options shared by all commands that run a query.
macro_rules! query_options {
    () => {
        "[VERBATIM] [NOSTOPWORDS] [SLOP=slop:integer] [INORDER] [LANGUAGE=language] \
         [INKEYS=inkeys{nargs:integer key...}] [INFIELDS=infields{nargs:integer field...}] \
         [EXPANDER=expander(DEFAULT|SBSTEM|SYNONYM|PHONETIC)] [SCORER=scorer] [BM25STD_TANH_FACTOR=factor:integer] \
         [PAYLOAD=payload] [total(WITHCOUNT|WITHOUTCOUNT)] [format{FORMAT STRING}] [TIMEOUT=milliseconds:integer] \
         [PARAMS=params{nargs:integer parameter{name value}...}] [DIALECT=dialect:integer]"
    };
}

/// The pipeline steps and cursor options of an aggregation.
macro_rules! pipeline {
    () => {
        "[step(\
            LOAD=load(*=all:token|fields{nargs:integer loaded{field [AS=name]}...})|\
            APPLY=apply{expression [AS=name]}|\
            FILTER=expression|\
            GROUPBY=groupby{nargs:integer [property...] [REDUCE=reduce{function nargs:integer [arg...] [AS=name]}+...]}|\
            SORTBY=sortby{nargs:integer by{property [order(ASC|DESC)]}... [MAX=rows:integer]}|\
            LIMIT=limit{offset:integer count:integer})...] \
         [cursor{WITHCURSOR [COUNT=rows:integer] [MAXIDLE=milliseconds:integer]}] [NOSORT] "
    };
}

pub(super) const CREATE: &str = concat!(
    "index [ON=key-type(HASH|JSON)] [PREFIX=prefixes{nargs:integer prefix...}] [FILTER=expression] [LANGUAGE=language] \
     [LANGUAGE_FIELD=language-field/field] [SCORE=score:double] [SCORE_FIELD=score-field/field] \
     [PAYLOAD_FIELD=payload-field/field] [STOPWORDS=stopwords{nargs:integer [word...]}] [TEMPORARY=seconds:integer] \
     [SKIPINITIALSCAN] [MAXTEXTFIELDS] [NOOFFSETS] [NOHL] [NOFIELDS] [NOFREQS] [INDEXALL=indexall(ENABLE|DISABLE)] SCHEMA=",
    fields!()
);

pub(super) const ALTER: &str = concat!("index [SKIPINITIALSCAN] SCHEMA ADD=", fields!());

pub(super) const SEARCH: &str = concat!(
    "index query [NOCONTENT] [WITHSCORES] [EXPLAINSCORE] [WITHPAYLOADS] [WITHSORTKEYS] \
     [RETURN=return{nargs:integer [returned{field [AS=name]}...]}] [SORTBY=sortby{field [order(ASC|DESC)]}] \
     [LIMIT=limit{offset:integer count:integer}] [FILTER=filter{field min max}+...] \
     [GEOFILTER=geofilter{field longitude:double latitude:double radius:double unit(M|KM|FT|MI)}+...] \
     [highlight{HIGHLIGHT [FIELDS=fields{nargs:integer field...}] [TAGS=tags{open close}]}] \
     [summarize{SUMMARIZE [FIELDS=fields{nargs:integer field...}] [FRAGS=count:integer] [LEN=words:integer] \
        [SEPARATOR=text]}] ",
    query_options!()
);

pub(super) const AGGREGATE: &str = concat!("index query [ADDSCORES] ", pipeline!(), query_options!());

pub(super) const HYBRID: &str = concat!(
    "index SEARCH=search{query [SCORER=scorer] [YIELD_SCORE_AS=name]} \
     VSIM=vsim{field vector \
        [method(\
            KNN=knn{nargs:integer [K=count:integer] [EF_RUNTIME=size:integer] [SHARD_K_RATIO=ratio:double]}|\
            RANGE=range{nargs:integer RADIUS=radius:double [EPSILON=epsilon:double]})] \
        [FILTER=filter{[nargs:integer] query}] [POLICY=policy(ADHOC|ADHOC_BF|BATCHES)] [BATCH_SIZE=size:integer] \
        [YIELD_SCORE_AS=name]} \
     [COMBINE=combine{\
        fusion(\
            rrf{RRF [options{nargs:integer [CONSTANT=constant:double] [WINDOW=hits:integer]}]}|\
            linear{LINEAR [options{nargs:integer [ALPHA=alpha:double] [BETA=beta:double] [WINDOW=hits:integer]}]}) \
        [YIELD_SCORE_AS=name]}] ",
    pipeline!(),
    query_options!()
);
