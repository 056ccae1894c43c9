//! Compiles the mimalloc sources bundled with `libmimalloc-sys`, using the settings in `src/mimalloc.c`.

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-changed=src/mimalloc.c");
    let headers = PathBuf::from(env::var_os("DEP_MIMALLOC_INCLUDE_DIR").expect("libmimalloc-sys sets it"));
    cc::Build::new()
        .file("src/mimalloc.c")
        .include(&headers)
        .include(headers.with_file_name("src"))
        // Omit debug information: enabling it also enables frame pointers, which slow down every allocation.
        .debug(false)
        .warnings(false)
        .flag("-Wno-error=date-time")
        .flag("-ftls-model=initial-exec")
        // Allows calls within mimalloc to be inlined.
        .flag_if_supported("-fno-semantic-interposition")
        .compile("balas_mimalloc");
}
