//! Calls of the real operating system, for the simulator itself.
#![allow(unsafe_code)]

use libc::{c_char, c_int, c_long, c_void};
use nix::sched::{CloneFlags, CpuSet, sched_getaffinity, sched_setaffinity, unshare};
use nix::unistd::Pid;
use std::ffi::CString;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns the address of a function of the C library that [`crate::calls`] replaces.
pub(crate) fn original(name: &std::ffi::CStr) -> *mut c_void {
    // SAFETY: the name ends with a zero byte.
    let found = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
    assert!(!found.is_null(), "the C library has no {name:?}");
    found
}

type Syscall = unsafe extern "C" fn(c_long, ...) -> c_long;

/// The real `syscall`.
pub(crate) fn syscall() -> Syscall {
    static FOUND: OnceLock<Syscall> = OnceLock::new();
    // SAFETY: this is the type of `syscall`.
    *FOUND.get_or_init(|| unsafe { std::mem::transmute::<*mut c_void, Syscall>(original(c"syscall")) })
}

/// Lets one thread wait for another one.
#[derive(Default)]
pub(crate) struct Semaphore(AtomicU32);

impl Semaphore {
    pub(crate) fn post(&self) {
        self.0.store(1, Ordering::Release);
        // SAFETY: the address is valid, and the kernel does not keep it.
        unsafe {
            syscall()(libc::SYS_futex, self.0.as_ptr(), libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG, 1)
        };
    }

    pub(crate) fn wait(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            let no_timeout = std::ptr::null::<libc::timespec>();
            let operation = libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG;
            // SAFETY: the address is valid for the time of the call.
            unsafe { syscall()(libc::SYS_futex, self.0.as_ptr(), operation, 0, no_timeout) };
        }
    }
}

/// A thread as the real kernel knows it.
pub(crate) struct RealThread(i32);

impl RealThread {
    pub(crate) fn current() -> RealThread {
        // SAFETY: no pointers are involved.
        RealThread(unsafe { syscall()(libc::SYS_gettid) } as i32)
    }

    /// Waits until the thread does not exist any more.
    pub(crate) fn wait_for_end(self) {
        // SAFETY: no pointers are involved. Signal 0 only asks whether the thread exists.
        unsafe {
            let process = syscall()(libc::SYS_getpid);
            while syscall()(libc::SYS_tgkill, process, self.0, 0) == 0 {
                syscall()(libc::SYS_sched_yield);
            }
        }
    }
}

/// A loaded copy of the server.
#[derive(Clone, Copy)]
pub(crate) struct Library(extern "C" fn(*const *const c_char, usize) -> i32);

impl Library {
    /// Loads a library. Copies with different file names have static variables of their own.
    pub(crate) fn load(path: &Path) -> Result<Library, String> {
        let path = CString::new(path.as_os_str().as_encoded_bytes()).map_err(|error| error.to_string())?;
        // SAFETY: the library is ours. Its initialization only stores the arguments of this process.
        let library = unsafe { libc::dlopen(path.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
        if library.is_null() {
            // SAFETY: after an error, this returns a text that stays valid until the next call.
            return Err(unsafe { std::ffi::CStr::from_ptr(libc::dlerror()) }.to_string_lossy().into_owned());
        }
        // SAFETY: the name ends with a zero byte, and the library stays loaded.
        let function = unsafe { libc::dlsym(library, c"balas_server".as_ptr()) };
        if function.is_null() {
            return Err("the library has no function balas_server".to_owned());
        }
        // SAFETY: this is the type of `balas_server`.
        Ok(Library(unsafe {
            std::mem::transmute::<*mut c_void, extern "C" fn(*const *const c_char, usize) -> i32>(function)
        }))
    }

    /// Runs a server until it ends.
    pub(crate) fn serve(self, args: &[String]) -> i32 {
        let texts: Vec<CString> =
            args.iter().map(|arg| CString::new(arg.as_str()).expect("no zero bytes in arguments")).collect();
        let pointers: Vec<*const c_char> = texts.iter().map(|text| text.as_ptr()).collect();
        (self.0)(pointers.as_ptr(), pointers.len())
    }
}

/// Gives the calling thread, and the threads that it starts, a working directory of their own.
pub(crate) fn separate_dir() {
    unshare(CloneFlags::CLONE_FS).expect("unshare");
}

/// Ends the process at once, without the handlers of `exit`.
pub(crate) fn exit_now(code: c_int) -> ! {
    // SAFETY: no pointers are involved.
    unsafe { syscall()(libc::SYS_exit_group, code) };
    unreachable!("the process has ended")
}

/// Starts a copy of this process. Returns its ID, or `None` in the copy.
pub(crate) fn fork() -> std::io::Result<Option<i32>> {
    // SAFETY: this process has a single thread.
    match unsafe { libc::fork() } {
        -1 => Err(std::io::Error::last_os_error()),
        0 => Ok(None),
        child => Ok(Some(child)),
    }
}

/// Pins this process to one of the permitted processors, chosen by `job`. Thread switches become faster, and
/// `io-threads auto` sees one core on every machine, so that a seed always gives the same run.
pub(crate) fn stay_on_processor(job: usize) {
    let own = Pid::from_raw(0);
    let permitted = sched_getaffinity(own).expect("the permitted processors");
    let processors = Vec::from_iter((0..CpuSet::count()).filter(|&cpu| permitted.is_set(cpu) == Ok(true)));
    let mut set = CpuSet::new();
    set.set(processors[job % processors.len()]).expect("a valid processor");
    sched_setaffinity(own, &set).expect("a permitted processor");
}
