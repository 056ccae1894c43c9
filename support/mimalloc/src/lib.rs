//! Bindings to the mimalloc allocator, built with size classes in 8-byte steps. `os::memory` wraps them as the global
//! allocator.
//!
//! `build.rs` compiles the C sources bundled with `libmimalloc-sys`, because that crate's own build uses 16-byte steps.
//! Its step size can be changed only through CFLAGS, which a package cannot set for `cargo install`. No code refers to
//! `libmimalloc-sys`, so its copy of the library is not linked.
#![no_std]
#![allow(unsafe_code)]

use core::ffi::{c_char, c_void};

/// The alignment guaranteed for every block. Must match `mimalloc.c`. A larger alignment needs `mi_malloc_aligned`,
/// which uses larger blocks.
pub const PLAIN_ALIGN: usize = 8;

/// A callback that receives a piece of output, and the context pointer that was passed with the callback.
pub type OutputCallback = unsafe extern "C" fn(text: *const c_char, context: *mut c_void);

// Declared in `mimalloc.h`, except for `balas_is_in_sparse_page`, which is in `mimalloc.c`.
unsafe extern "C" {
    pub fn mi_malloc(size: usize) -> *mut c_void;
    pub fn mi_malloc_aligned(size: usize, align: usize) -> *mut c_void;
    pub fn mi_zalloc(size: usize) -> *mut c_void;
    pub fn mi_zalloc_aligned(size: usize, align: usize) -> *mut c_void;
    pub fn mi_realloc(block: *mut c_void, size: usize) -> *mut c_void;
    pub fn mi_realloc_aligned(block: *mut c_void, size: usize, align: usize) -> *mut c_void;
    pub fn mi_free(block: *mut c_void);
    pub fn mi_usable_size(block: *const c_void) -> usize;
    pub fn mi_collect(force: bool);
    pub fn mi_stats_print_out(output: Option<OutputCallback>, context: *mut c_void);
    pub fn balas_is_in_sparse_page(block: *const c_void) -> bool;
}
