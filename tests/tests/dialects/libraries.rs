//! Function libraries that use the global `server`, which Redis lacks.

use super::dirs::check;
use balas_tests::server::{Kind, Server};

#[test]
fn a_library_that_redis_cannot_load_is_named() {
    let stock = Server::start(Kind::Stock, &[]);
    let server = Server::start(Kind::Balas, &[]);
    for (i, (code, is_portable)) in [
        ("server.register_function('f', function() end)", false),
        ("local api = server api.register_function('f', function() end)", false),
        ("local server = server server.register_function('f', function() end)", false),
        ("local function a(server) end local function b() server.register_function('f', a) end b()", false),
        ("local server = redis server.register_function('f', function() end)", true),
        ("redis.register_function('f', function() return server.call('ping') end)", true),
        ("local t = {server = 'server.x'} --[[\nserver]] redis.register_function('f', function() end) t = t.server", true),
    ]
    .into_iter()
    .enumerate()
    {
        let load = ["FUNCTION", "LOAD", &format!("#!lua name=lib{i}\n{code}")];
        assert_eq!(!stock.call(&load).is_error(), is_portable, "{code}");
        assert!(!server.call(&load).is_error(), "{code}");
        server.ok(&["SAVE"]);
        let (_, report) = check(&server, "check-rdb", "dump.rdb");
        let obstacle = format!("function library 'lib{i}' uses the global 'server'");
        assert_eq!(report.contains(&format!("Redis 7.2: no, the {obstacle}")), !is_portable, "{report}");
        assert!(report.contains("Valkey 8: yes"), "{report}");
        assert_eq!(server.log().contains(&obstacle), !is_portable, "{code}");
        [&stock, &server].iter().for_each(|server| server.ok(&["FUNCTION", "FLUSH"]));
    }
}
