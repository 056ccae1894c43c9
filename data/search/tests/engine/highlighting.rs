//! HIGHLIGHT and SUMMARIZE.

use crate::support::Shard;

#[test]
fn the_words_of_the_query_get_tags_in_text_fields() {
    let mut shard = Shard::new("SCHEMA title AS t TEXT body TEXT NOSTEM tag TAG");
    shard.hash("k", &[("title", "He RUNS,  Ärger"), ("body", "runs run"), ("tag", "run")]);
    for (query, options, fields) in [
        ("run är*", "HIGHLIGHT", "title He <b>RUNS</b>,  <b>Ärger</b> body runs <b>run</b> tag run"),
        ("he | -run", "HIGHLIGHT TAGS ( ) RETURN 3 t AS x", "x (He) RUNS,  Ärger"),
        ("%rum%", "HIGHLIGHT FIELDS 1 t RETURN 1 body", "body runs run"),
    ] {
        assert_eq!(shard.reply(query, options, b"", false), format!("[:1 k [{fields}]]"));
    }
    assert!(Shard::new("NOHL SCHEMA t TEXT").error("x", "SUMMARIZE").contains("NOHL"));
}

/// The fragments are those that RediSearch 1.2 returns.
#[test]
fn a_summary_has_the_best_fragments() {
    let mut shard = Shard::new("SCHEMA t TEXT");
    let run = |first, last| Vec::from_iter((first..=last).map(|n: u8| format!("w{n}"))).join(" ");
    shard.hash("k", &[("t", run(1, 200).replace("0 ", "0\n") + " ")]);
    for (query, summary) in [
        ("w1", run(1, 12)),
        ("w200", run(193, 200) + " "),
        ("w50 w58", run(48, 61)),
        ("w50 w59", run(42, 58) + "|" + &run(51, 68)),
        ("w10 w50 w100 w101 w150 w151 w152", run(92, 108) + "|" + &run(143, 159)),
    ] {
        let reply = shard.reply(query, "SUMMARIZE FRAGS 2 LEN 12 SEPARATOR |", b"", false);
        assert_eq!(reply, format!("[:1 k [t {summary}|]]"));
    }
    assert_eq!(shard.reply("*", "SUMMARIZE FRAGS 1 LEN 1", b"", false), "[:1 k [t w1 w2 w3 w4]]");
}

#[test]
fn tags_change_no_text_and_fragments_cut_no_character() {
    let (mut shard, seed) = (Shard::new("SCHEMA t TEXT"), 1);
    let (mut rng, pieces) =
        (fastrand::Rng::with_seed(seed), [" dog ", "dogs", "the", "é", "日本", "\\", " ", " ", ", ", "x"]);
    for _ in 0..300 {
        let text = String::from_iter((0..rng.usize(..80)).map(|_| pieces[rng.usize(..pieces.len())]));
        shard.hash("k", &[("t", &text)]);
        let reply = |options: &str| shard.reply("~dog ~日本*", options, b"", false);
        assert_eq!(reply("HIGHLIGHT TAGS # #").replace('#', ""), reply(""), "seed {seed}");
        let options = format!("SUMMARIZE FRAGS {} LEN {}", rng.usize(..4), rng.usize(..9));
        let summary = reply(&options);
        assert!(!summary.contains(char::REPLACEMENT_CHARACTER), "seed {seed}: {text}");
        // A tag can split a run of spaces, if a word ends with an escaped one.
        let tagged = reply(&format!("{options} HIGHLIGHT TAGS # #"));
        assert_eq!(tagged.replace(['#', ' '], ""), summary.replace(' ', ""), "seed {seed}");
    }
}
