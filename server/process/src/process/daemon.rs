//! The steps of startup that are safe only while the process has one thread: moving to the background for `daemonize
//! yes`, and making room for the process title.
#![allow(unsafe_code)]

use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout, fork, setsid};
use os::title::{self, ProcessLayout};
use platform::ProcessTitleFns;
use std::fs::File;
use std::{env, io};

/// The room that a title gets even if the arguments and the environment are shorter. It holds the longest Unix
/// socket path, and the usual paths of a program and its configuration file.
const TITLE_BYTES: usize = 1024;

/// Forks, and returns in the child, which has a new session and no terminal. The parent exits with 0.
///
/// The child does not re-execute the program, so it keeps the process name and the parsed configuration. This matters
/// because a configuration from a pipe or a temporary file may not be readable twice.
///
/// Requires: no other thread is running.
pub(super) fn detach() -> io::Result<()> {
    // SAFETY: there is only one thread, so the child cannot inherit a lock or a half-finished update from another one.
    if unsafe { fork() }?.is_parent() {
        std::process::exit(0);
    }
    setsid()?;
    // As in Redis, tolerate a missing /dev/null, for example in a chroot.
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        dup2_stdin(&null)?;
        dup2_stdout(&null)?;
        dup2_stderr(&null)?;
    }
    Ok(())
}

/// Lets the title be longer than the command line. As in Redis, it then takes the place of the environment.
///
/// Requires: no other thread is running.
pub(super) fn make_room_for_title() {
    let Some(layout) = ProcessLayout::own() else { return };
    // If a name occurs twice, its first value counts.
    for (name, value) in Vec::from_iter(env::vars_os()).into_iter().rev() {
        if !name.as_encoded_bytes().contains(&b'=') {
            // SAFETY: there is only one thread, so nothing reads the environment meanwhile.
            unsafe {
                env::remove_var(&name);
                env::set_var(&name, value);
            }
        }
    }
    title::note_environment_moved();
    if let Some(ProcessTitleFns { heap_end, set, options }) = platform::server::SET_LAYOUT
        && layout.room_bytes() < TITLE_BYTES
    {
        // SAFETY: the new layout differs only in the arguments and the environment, whose copy is never freed. The end
        // of the heap cannot change meanwhile: there is only one thread, and `with_room` does not use C's allocator.
        // A kernel that refuses the call changes nothing, and long titles are then truncated.
        unsafe {
            if let Ok(larger) = layout.with_room(TITLE_BYTES, heap_end(0).addr() as u64) {
                set(options.0, options.1, &raw const larger, size_of::<ProcessLayout>(), 0_usize);
            }
        }
    }
}
