//! A Balas server as a library that can be loaded several times. Each copy has its own static variables, like a
//! process.
#![allow(unsafe_code)]

use command_table::ProcessMode;
use server::process::{self, cli};
use std::ffi::{CStr, c_char};

/// Runs a server or a Sentinel with these arguments until it shuts down. Returns its exit code.
///
/// # Safety
///
/// `args` points to `count` strings that end with a zero byte.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn balas_server(args: *const *const c_char, count: usize) -> i32 {
    // SAFETY: required of the caller.
    let args = unsafe { std::slice::from_raw_parts(args, count) };
    // SAFETY: as above.
    let text = |&arg: &*const c_char| unsafe { CStr::from_ptr(arg) }.to_string_lossy().into_owned();
    let (flags, args): (Vec<String>, Vec<String>) =
        args.iter().map(text).partition(|arg| arg == "--sentinel");
    let mode = if flags.is_empty() { ProcessMode::Server } else { ProcessMode::Sentinel };
    commands::register();
    let served = match cli::parse(&args, mode) {
        Ok(cli::CliAction::Serve(start)) => process::serve(*start),
        Ok(_) => return 2,
        Err(error) => {
            os::complain!("{error}");
            return 1;
        }
    };
    served.unwrap_or_else(|error| {
        os::log::warning(&error.to_string());
        os::complain!("{error}");
        1
    })
}
