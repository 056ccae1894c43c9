//! Threads, and the system call on which their locks are built.

use super::time::{clock_ns, to_ns};
use crate::kernel::{self, ProcessId, Wait, call, current, exit_thread, wait};
use libc::{c_char, c_int, c_long, c_void, timespec};
use nix::errno::Errno;

#[unsafe(no_mangle)]
pub(super) extern "C" fn sched_yield() -> c_int {
    if current().is_none() {
        return call_original!(sched_yield() -> c_int);
    }
    kernel::yield_now();
    0
}

/// The function of a thread.
type Function = extern "C" fn(*mut c_void) -> *mut c_void;

/// The function that `pthread_create` starts, with its argument.
struct Start {
    thread: kernel::NewThread,
    function: Function,
    argument: *mut c_void,
}

/// Ends the thread in the simulation when the thread-local variables have been dropped.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        exit_thread();
    }
}

thread_local! {
    static END: End = const { End };
}

extern "C" fn begin(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` below has made it with `Box::into_raw`, for this thread only.
    let start = unsafe { Box::from_raw(start.cast::<Start>()) };
    // The memory is freed when it is this thread's turn.
    start.thread.begin();
    let Start { function, argument, .. } = *start;
    // The variable that is used first is dropped last.
    END.with(|_| ());
    function(argument)
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn pthread_create(
    thread: *mut libc::pthread_t,
    attributes: *const libc::pthread_attr_t,
    function: Function,
    argument: *mut c_void,
) -> c_int {
    if current().is_none() {
        return call_original!(pthread_create(thread => *mut libc::pthread_t, attributes => *const libc::pthread_attr_t,
            function => Function, argument => *mut c_void) -> c_int);
    }
    let new = kernel::add_thread(None);
    let id = new.id;
    let start = Box::into_raw(Box::new(Start { thread: new, function, argument })).cast::<c_void>();
    let result = call_original!(pthread_create(thread => *mut libc::pthread_t, attributes => *const libc::pthread_attr_t,
        begin => Function, start => *mut c_void) -> c_int);
    assert_eq!(result, 0, "the machine has no threads left");
    // SAFETY: the C library has stored it.
    let handle = unsafe { *thread };
    call(|kernel, _| kernel.handles.insert(handle, id));
    result
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn pthread_join(thread: libc::pthread_t, result: *mut *mut c_void) -> c_int {
    if current().is_some()
        && let Some(id) = call(|kernel, _| kernel.handles.remove(&thread))
    {
        wait(|_, _| Wait::Thread(id), None, |kernel, _| kernel.is_done(id).then_some(()));
    }
    call_original!(pthread_join(thread => libc::pthread_t, result => *mut *mut c_void) -> c_int)
}

#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn pthread_setname_np(thread: libc::pthread_t, name: *const c_char) -> c_int {
    if current().is_some() {
        // SAFETY: the caller's text ends with a zero byte. Rust names only the current thread.
        let name = unsafe { std::ffi::CStr::from_ptr(name) }.to_string_lossy();
        kernel::now(|kernel, _| kernel.name_thread(&name));
    }
    call_original!(pthread_setname_np(thread => libc::pthread_t, name => *const c_char) -> c_int)
}

type Body = Box<dyn FnOnce() + Send>;

extern "C" fn run_body(body: *mut c_void) -> *mut c_void {
    // SAFETY: `start_in` has made it with `Box::into_raw`, for this thread only.
    let body = unsafe { Box::from_raw(body.cast::<Body>()) };
    body();
    std::ptr::null_mut()
}

/// Starts the first thread of another process.
pub(crate) fn start_in(process: ProcessId, body: Body) {
    let argument = Box::into_raw(Box::new(body)).cast::<c_void>();
    let thread = kernel::add_thread(Some(process));
    let start = Box::into_raw(Box::new(Start { thread, function: run_body, argument })).cast::<c_void>();
    let (mut handle, attributes) = (0, std::ptr::null());
    let result = call_original!(pthread_create(&raw mut handle => *mut libc::pthread_t,
        attributes => *const libc::pthread_attr_t, begin => Function, start => *mut c_void) -> c_int);
    assert_eq!(result, 0, "the machine has no threads left");
}

/// Locks of Rust's standard library and of parking_lot are built on this.
pub(super) fn futex(
    address: *const u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> Result<c_long, Errno> {
    let at = address as usize;
    let command = operation & !(libc::FUTEX_PRIVATE_FLAG | libc::FUTEX_CLOCK_REALTIME);
    if command == libc::FUTEX_WAKE || command == libc::FUTEX_WAKE_BITSET {
        return Ok(kernel::now(|kernel, process| kernel.wake(process, at, value as usize)) as c_long);
    }
    assert!(command == libc::FUTEX_WAIT || command == libc::FUTEX_WAIT_BITSET, "futex operation {operation}");
    // SAFETY: the caller's pointer is valid or null.
    let timeout = unsafe { timeout.as_ref() }.map(to_ns);
    let deadline = timeout.map(|timeout| {
        kernel::now(|kernel, process| match command {
            libc::FUTEX_WAIT => kernel.now_ns + timeout,
            _ => {
                let is_wall = operation & libc::FUTEX_CLOCK_REALTIME != 0;
                let clock = if is_wall { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };
                kernel.now_ns + timeout.saturating_sub(clock_ns(kernel, process, clock))
            }
        })
    });
    let mut waits = false;
    let woken = wait(
        |_, _| Wait::Futex(at),
        deadline,
        |kernel, _| {
            let is_woken = kernel.take_wake_up();
            if std::mem::replace(&mut waits, true) {
                return is_woken.then_some(Ok(0));
            }
            // SAFETY: the caller's address is valid and aligned. Only atomic operations change it.
            let now = unsafe { std::sync::atomic::AtomicU32::from_ptr(address.cast_mut()) };
            (now.load(std::sync::atomic::Ordering::SeqCst) != value).then_some(Err(Errno::EAGAIN))
        },
    );
    woken.unwrap_or(Err(Errno::ETIMEDOUT))
}
