//! Random commands of JSON documents, sketches, arrays and vector sets, which not all stock servers of the tests have.

use super::{EXACT, Family, Generator, Step};

const JSON: Family = Family {
    letter: 'j',
    templates: &[
        (
            r#"JSON.SET <key> $ {"a":[1,2.5,{"a":"text"}],"b":{"a":1,"c":true}}|{"c":[0.1,0.7]}|[[],3] [ NX|XX ]"#,
            EXACT,
        ),
        (
            r#"JSON.SET|JSON.MERGE <key> $.a|$.d|.b.a|$..a|$.*|$[0] <int>|"text"|[1,2]|{"a":null,"e":{}}"#,
            EXACT,
        ),
        ("JSON.MSET ( <key> $|$.a|$.d <int>|{}|[true] )+", EXACT),
        ("JSON.DEL|JSON.CLEAR|JSON.TOGGLE <key> $.a|$..c|$.a[0]|$.b.*|$..[?(@>1)]", EXACT),
        ("JSON.NUMINCRBY|JSON.NUMMULTBY <key> $..*|.b.a|$.c[1] <int>|<large>|0.1", EXACT),
        (r#"JSON.STRAPPEND|JSON.ARRAPPEND <key> $..*|$.a|.c "more"|<int>"#, EXACT),
        ("JSON.ARRINSERT|JSON.ARRTRIM <key> $..*|$.a|$ <count> <int>", EXACT),
        ("JSON.ARRPOP <key> $..*|.a|$ [ <int> ]", EXACT),
        ("JSON.GET|JSON.TYPE|JSON.RESP <key> [ $..a|.b ]", EXACT),
        ("JSON.MGET ( <key> )+ $.a", EXACT),
        ("COPY|RENAME <key> <key>", EXACT),
    ],
};

pub(super) const BLOOM: Family = Family {
    letter: 'b',
    templates: &[
        ("BF.RESERVE <key> 0.01|0.2 <offset> [ NONSCALING ]", EXACT),
        ("BF.ADD|BF.EXISTS <key> <element>", EXACT),
        ("BF.MADD <key> ( <element> )+", EXACT),
        ("BF.INSERT <key> CAPACITY <count> [ NONSCALING ] ITEMS ( <element> )+", EXACT),
        ("COPY|RENAME <key> <key>", EXACT),
    ],
};

pub(super) const SKETCHES: [Family; 4] = [
    Family {
        letter: 'c',
        templates: &[
            ("CF.RESERVE <key> 4|8|50 [ EXPANSION 0|1|2 ]", EXACT),
            ("CF.ADD|CF.ADDNX|CF.DEL|CF.COUNT <key> <element>", EXACT),
            ("CF.INSERT|CF.INSERTNX <key> [ CAPACITY 8 ] ITEMS ( <element> )+", EXACT),
            ("CF.COMPACT|DEL <key>", EXACT),
        ],
    },
    Family {
        letter: 'm',
        templates: &[
            ("CMS.INITBYPROB <key> 0.3 0.2", EXACT),
            ("CMS.INCRBY <key> ( <element> <count>|<large> )+", EXACT),
            ("CMS.MERGE <key> 2 <key> <key> [ WEIGHTS <int> <count> ]", EXACT),
        ],
    },
    Family {
        letter: 'o',
        templates: &[
            ("TOPK.RESERVE <key> 3 [ 2 2 0.8 ]", EXACT),
            ("TOPK.ADD|TOPK.COUNT <key> ( <element> )+", EXACT),
            ("TOPK.INCRBY <key> ( <element> <int> )+", EXACT),
        ],
    },
    Family {
        letter: 'd',
        templates: &[
            ("TDIGEST.CREATE <key> COMPRESSION 1|5", EXACT),
            ("TDIGEST.ADD|TDIGEST.ADD|TDIGEST.CDF <key> ( <int>|0.5 )+", EXACT),
            ("TDIGEST.MERGE <key> 2 <key> <key> [ OVERRIDE ]", EXACT),
        ],
    },
];

pub(super) const ARRAY: Family = Family {
    letter: 'r',
    templates: &[
        ("ARSET|ARRING <key> <count> ( <element> )+", EXACT),
        ("ARINSERT <key> ( <element> )+", EXACT),
        ("ARSEEK|ARDEL <key> <count>", EXACT),
        ("COPY|RENAME <key> <key>", EXACT),
    ],
};

const PATH_HASH: Family = Family {
    letter: 'w',
    templates: &[
        ("PHSET <key> <element> [ FNX|FXX ] FIELDS 1 <element> <element>", EXACT),
        ("PHMSET <key> ( <element> FIELDS 1 <element> <element> )+", EXACT),
        ("PHDEL <key> <element> [ <element> ]", EXACT),
        ("PHPATHDEL <key> <element> [ WITHSUBPATHS ]", EXACT),
        ("COPY|RENAME <key> <key>", EXACT),
    ],
};

pub(super) const VECTOR_SET: Family = Family {
    letter: 'v',
    templates: &[
        ("VADD <key> VALUES 2 <int> <int> <element> [ CAS ] [ SETATTR <element> ]", EXACT),
        ("VADD <key> VALUES 2 <count> 1 <element>", EXACT),
        ("VREM <key> <element>", EXACT),
        ("VSETATTR <key> <element> <element>", EXACT),
        ("COPY|RENAME <key> <key>", EXACT),
    ],
};

const TIME_SERIES: Family = Family {
    letter: 'y',
    templates: &[
        ("TS.ADD <key> <count> <int> [ ON_DUPLICATE SUM ] [ LABELS kind <count> ]", EXACT),
        ("TS.MADD <key> <count> <int> <key> <count> <int>", EXACT),
        ("TS.INCRBY <key> <int> TIMESTAMP <count>", EXACT),
        ("TS.ALTER <key> [ RETENTION <count> ] [ LABELS kind <count> ]", EXACT),
        ("TS.DEL <key> <count> <count>", EXACT),
        ("TS.CREATERULE <key> <key> AGGREGATION sum|twa|last 3", EXACT),
        ("COPY|RENAME|TS.DELETERULE <key> <key>", EXACT),
    ],
};

impl Generator {
    pub fn step_of_module(&mut self) -> Step {
        let [cuckoo, count_min, top_k, t_digest] = &SKETCHES;
        let family = self.pick(&[
            &JSON,
            &JSON,
            &JSON,
            &JSON,
            &BLOOM,
            &BLOOM,
            cuckoo,
            count_min,
            top_k,
            t_digest,
            &ARRAY,
            &PATH_HASH,
            &VECTOR_SET,
            &TIME_SERIES,
        ]);
        self.step_of(family)
    }

    /// Like [`Generator::step`], but one command in four is of a module.
    pub fn step_with_modules(&mut self) -> Step {
        if self.rng.u32(..4) == 0 { self.step_of_module() } else { self.step() }
    }
}
