//! Fills a server, disturbs it, shuts it down, and looks at its files.

use crate::dir::TempDir;
use crate::server::Server;
use crate::wait::{SOON, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Files cannot grow larger than 300 KB (600 blocks of 512 bytes), as on a full disk.
pub const FULL_DISK: &str = "trap '' XFSZ; ulimit -f 600";

/// Sends a SHUTDOWN command, which must close the connection without a reply and end the server with exit code 0.
#[track_caller]
pub fn shut_down(server: &mut Server, argv: &[&str]) {
    let reply = server.try_call(argv);
    assert!(reply.is_err(), "{argv:?}: {reply:?}\n{}", server.log());
    assert_eq!(server.wait_for_exit(), Some(0), "{:?}: {argv:?}", server.kind);
}

pub fn wait_for(server: &Server, name: &str, value: &str) {
    wait_until(&format!("{name} is {value}"), SOON, || server.info(name) == value);
}

pub fn fill(server: &Server, keys: usize) {
    fill_with(server, keys, "value");
}

pub fn fill_with(server: &Server, keys: usize, value: &str) {
    let mut client = server.client();
    for key in 0..keys {
        client.call(&["SET", &format!("key:{key}"), value]);
    }
}

/// The names of files that are being written.
pub fn temporary_files(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("temp-")).collect()
}

/// Compiles C code into a library in `dir`. Returns the shell command that lets its functions replace those of the C
/// library, for [`Server::start_after`].
pub fn preload(dir: &TempDir, code: &str) -> String {
    crate::missing::needs_linux("LD_PRELOAD");
    let (source, library) = (dir.join("preload.c"), dir.join("preload.so"));
    fs::write(&source, code).expect("a file");
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).arg("-ldl");
    assert!(compile.status().expect("a C compiler, which Balas is built with").success());
    format!("export LD_PRELOAD={}", library.display())
}
