//! redis.conf, sentinel.conf, the ACL file and nodes.conf: what Balas writes after it has accepted a file, it can read.

use acl::Acl;
use cluster_bus::NodesConf;
use command_table::ProcessMode;
use config::text_file;
use config::{Config, ParamValues, Settings, rewritten, text_of};
use protocol::quoting::split_quoted;
use server::process::config_file::ParsedConfig;
use std::sync::LazyLock;
use tempfile::NamedTempFile;

/// The settings of a server whose ACL file is a temporary one.
static ACL_FILE: LazyLock<(NamedTempFile, Config)> = LazyLock::new(|| {
    let file = NamedTempFile::new().expect("a temporary file");
    let mut values = ParamValues::default();
    values.preset("aclfile", &file.path().to_string_lossy());
    (file, Config::new(values, None))
});

pub fn check(input: &[u8]) {
    crate::register_commands();
    if let Ok(text) = text_file::decode(input)
        && !includes_files(&text)
    {
        directives(&text_of(&text));
        sentinel(&text_of(&text));
    }
    users(input);
    nodes(input);
}

fn includes_files(text: &[u8]) -> bool {
    let mut lines = text.split(|&byte| byte == b'\n').filter_map(|line| split_quoted(line.trim_ascii()));
    lines.any(|words| words.as_argv().iter().next().is_some_and(|name| name.eq_ignore_ascii_case(b"include")))
}

fn directives(text: &str) {
    let mut loaded = ParsedConfig::new(ProcessMode::Server);
    if loaded.read_text(text, "input").is_err() {
        return;
    }
    drop(Settings::from_values(&loaded.values));
    let written = rewritten(text, &loaded.values, &[]);
    let mut again = ParsedConfig::new(ProcessMode::Server);
    again.read_text(&written, "rewritten").unwrap_or_else(|error| panic!("{error}\n{written:?}"));
}

fn sentinel(text: &str) {
    if let Ok(conf) = sentinel::SentinelConf::parse(text, |_| true) {
        let written = conf.rewrite(text);
        sentinel::SentinelConf::parse(&written, |_| true)
            .unwrap_or_else(|error| panic!("{error:?}\n{written:?}"));
    }
}

fn users(input: &[u8]) {
    if !input.to_ascii_lowercase().windows(4).any(|word| word == b"user" || word == b"role") {
        return;
    }
    let (file, config) = &*ACL_FILE;
    let settings = &*config.settings_shared();
    std::fs::write(file.path(), input).expect("the temporary file can be written");
    let acl = Acl::new(settings);
    if acl.load_file(settings).is_ok() {
        let lines = || acl.lines().iter().map(|line| text_of(line)).collect::<Vec<_>>();
        let before = lines();
        acl.save_file(config).expect("the temporary file can be replaced");
        acl.load_file(settings).unwrap_or_else(|errors| panic!("{errors}\n{before:?}"));
        assert_eq!(lines(), before);
    }
}

fn nodes(input: &[u8]) {
    if let Ok(conf) = NodesConf::parse(input, false) {
        let written = conf.text(false);
        let again = NodesConf::parse(written.as_bytes(), false);
        assert_eq!(again.unwrap_or_else(|error| panic!("{error:?}\n{written:?}")).text(false), written);
    }
}
