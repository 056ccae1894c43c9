//! How clients, configuration files and ACL rules find the modules, and what they learn about types that are missing.

use super::{assert_replies, from_hex};
use balas_tests::server::{Kind, Server};

#[test]
fn clients_find_the_modules() {
    let server = Server::start(Kind::Balas, &[]);
    let list = server.call(&["MODULE", "LIST"]);
    let names: Vec<_> = list.items().iter().map(|module| module.items()[1].to_string()).collect();
    assert_eq!(names[..2], ["ReJSON", "bf"]);
    assert_eq!(server.call(&["HELLO"]).items().last(), Some(&list));
    assert!(server.ask(&["INFO"]).contains("module:name=bf,ver=80800,"));
    assert_eq!(server.client().call_line("COMMAND LIST FILTERBY MODULE bf").items().len(), 52);
    assert_eq!(server.client().call_line("COMMAND LIST FILTERBY ACLCAT json").items().len(), 25);
    let info = server.client().call_line("COMMAND INFO bf.add");
    assert_eq!(info.items()[0].items()[2].texts(), ["write", "denyoom", "module"]);
    assert_eq!(info.items()[0].items()[6].texts(), ["@write", "@bloom"]);
}

#[test]
fn the_configuration_of_a_stock_image_starts() {
    let libraries =
        ["redisbloom", "rejson", "redistimeseries", "libjson", "libvalkey_bloom", "libvalkey_ldap"];
    let lines = libraries.map(|name| format!("loadmodule /usr/local/lib/redis/modules/{name}.so"));
    let directives = ["bf.bloom-capacity 30", "cf-bucket-size 4", "ts-num-threads 1"];
    let server =
        Server::start(Kind::Balas, &[&lines.each_ref().map(String::as_str)[..], &directives].concat());
    let log = server.log();
    let missing = libraries.into_iter().filter(|name| log.contains(&format!("/{name}.so' is not loaded")));
    assert_eq!(missing.collect::<Vec<_>>(), ["libvalkey_ldap"]);
    assert_replies(&server, "BF.ADD k a => :1\n BF.INFO k CAPACITY => *[:30]");
}

#[test]
fn rules_of_users_apply_to_the_modules() {
    let server =
        Server::start(Kind::Balas, &["user reader on nopass ~* +@bloom -bf.add +@timeseries +bf.load"]);
    assert_eq!(server.ask_line("ACL DRYRUN reader BF.EXISTS k a"), "OK");
    assert!(server.ask_line("ACL DRYRUN reader BF.ADD k a").contains("no permissions"));
    assert!(server.ask_line("ACL LIST").contains("+@bloom -bf.add +@timeseries +bf.load"));
}

#[test]
fn missing_types_are_named() {
    // A Count-Min sketch in a later version of its format.
    let newer_sketch = balas_tests::mutate::with_footer(from_hex("078108c4a4f9360f100200"));
    let server = Server::start(Kind::Balas, &[]);
    let reply = server.ask_line("BF.LOAD k a");
    assert!(reply.starts_with("-ERR unknown command") && reply.contains("of Valkey"), "{reply}");
    assert_eq!(
        server.ask(&[b"RESTORE", &b"k"[..], b"0", &newer_sketch]),
        "-ERR Bad data format: key 'k': Balas does not support this version of the type 'CMSk-TYPE' (Count-Min sketches)"
    );
}
