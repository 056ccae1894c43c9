//! The fuzz targets start from valid files, so their checks must hold for these.

use balas_fuzz::{
    aggregate, aof, bloom, bus, compression, config, document, http, lua, rdb, resp, search, x509,
};
use balas_tests::mutate::{Mutator, corpus_dir};

#[test]
fn the_fuzz_targets_accept_the_files_of_earlier_releases() {
    let (mut paths, mut files) = (vec![corpus_dir().join("../../old_releases")], 0);
    while let Some(path) = paths.pop() {
        if let Ok(dir) = std::fs::read_dir(&path) {
            paths.extend(dir.map(|entry| entry.expect("an entry").path()));
            continue;
        }
        println!("{}", path.display());
        let input = std::fs::read(path).expect("a file");
        [aof::check, bus::check, config::check, lua::check, rdb::check, resp::check]
            .iter()
            .for_each(|check| check(&input));
        files += 1;
    }
    assert!(files > 20);
}

fn seeds(target: &str) -> Vec<Vec<u8>> {
    let files = std::fs::read_dir(corpus_dir().join("../../fuzz/seeds").join(target)).expect("a folder");
    let mut seeds: Vec<_> =
        files.map(|file| std::fs::read(file.expect("an entry").path()).expect("a file")).collect();
    seeds.sort();
    seeds
}

/// Checks inputs in which a few bytes are changed at random.
fn check_damaged(seeds: &[Vec<u8>], check: fn(&[u8])) {
    let inputs = std::env::var("BALAS_FUZZ_INPUTS").ok().and_then(|count| count.parse().ok()).unwrap_or(200);
    for (seed, valid) in (0..inputs).zip(seeds.iter().cycle()) {
        let input = Mutator::new(seed).mutate(valid, &seeds[0]);
        assert!(std::panic::catch_unwind(|| check(&input)).is_ok(), "seed {seed}: {}", input.escape_ascii());
    }
}

#[test]
fn the_seeds_of_bloom_are_filters() {
    let seeds = seeds("bloom");
    assert!(seeds.iter().all(|seed| bloom::filter(seed).is_some()));
    check_damaged(&seeds, bloom::check);
}

#[test]
fn the_seeds_of_rdb_have_usable_values() {
    let seeds = seeds("rdb");
    seeds.iter().for_each(|seed| rdb::check(seed));
    check_damaged(&seeds, rdb::check);
}

#[test]
fn the_seeds_of_json_have_matches() {
    let seeds = seeds("json");
    for seed in &seeds {
        let (Some(root), Some(path)) = document::parse(seed) else { panic!("{}", seed.escape_ascii()) };
        assert!(!path.select(&root).is_empty());
        document::check(seed);
    }
    check_damaged(&seeds, document::check);
}

#[test]
fn the_seeds_of_x509_pass_all_checks_of_a_chain() {
    let seeds = seeds("x509");
    for seed in &seeds {
        x509::check(seed);
        assert!(x509::has_valid_extensions(seed));
    }
    check_damaged(&seeds, x509::check);
}

#[test]
fn the_seeds_of_http_reach_the_handlers() {
    let seeds = seeds("http");
    let responses: Vec<_> = seeds.iter().map(|seed| http::responses_to(seed)).collect();
    assert!(responses.iter().all(|response| response.starts_with("HTTP/1.1 200")), "{responses:?}");
    assert!(responses.iter().any(|response| response.contains("\"run_id\":")));
    check_damaged(&seeds, http::check);
}

#[test]
fn the_seeds_of_search_find_documents() {
    let seeds = seeds("search");
    assert!(seeds.iter().all(|seed| search::matches(seed) > Some(0)));
    check_damaged(&seeds, search::check);
}

#[test]
fn the_seeds_of_aggregate_are_valid() {
    let seeds = seeds("aggregate");
    seeds.iter().for_each(|seed| drop(aggregate::reply(seed).unwrap()));
    check_damaged(&seeds, aggregate::check);
}

#[test]
fn another_decoder_reads_compressed_strings() {
    let texts = [seeds("json"), seeds("http"), seeds("search"), seeds("rdb")].map(|seeds| seeds.concat());
    let seeds = texts.map(|text| Vec::from_iter(text.iter().copied().cycle().take(4000)));
    assert!(seeds.iter().all(|seed| compression::checked_strings(seed) > 0));
    check_damaged(&seeds, compression::check);
}
