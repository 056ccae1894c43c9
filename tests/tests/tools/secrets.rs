//! No tool shows the password of a URL in an error.

use super::manager::command;
use balas_tests::dir::TempDir;
use balas_tests::output::text;
use balas_tests::server::{Kind, Server};

/// `URL` is the address, an invalid value, or an argument too many. No line reaches another server than `NODE`.
const LINES: [&str; 20] = [
    "cli -u URL -e nothing",
    "cli -n URL --nothing",
    "cli --nothing=URL",
    "benchmark -u URL --nothing",
    "benchmark -c URL",
    "benchmark --nothing=URL",
    "top URL --nothing",
    "top NODE URL",
    "cluster URL",
    "cluster check -u URL",
    "cluster check --uri=URL",
    "cluster check --dir URL",
    "sentinel status -u URL",
    "sentinel check NODE URL",
    "sentinel URL",
    "backup -u URL b",
    "backup NODE b URL",
    "restore missing URL",
    "restore URL NODE",
    "URL",
];

#[test]
fn errors_hide_the_passwords_of_urls() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    for url in [
        "redis://ada:sesame@NODE",
        "redis://ada:sesame@NODEx",
        "redis://:sesame%zz@NODE",
        "redis://ada:a@'/sesame@NODE/x",
        "redsi://sesame@NODE",
        "redis:/ada:sesame@NODE/0",
        "redis://ada:sesame",
        "redis://NODE/x?password=sesame",
    ] {
        for line in LINES.map(|line| line.replace("URL", url).replace("NODE", &server.address())) {
            let (code, output) =
                text(command(Kind::Balas, &line).current_dir(dir.join("")).output().unwrap());
            assert!(code == Some(1) && !output.contains("sesame"), "{line}: {code:?}, {output}");
        }
    }
}
