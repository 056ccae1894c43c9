// The settings of mimalloc, and one question that it has no function for. The settings are here and not on the command
// line, so that CFLAGS cannot change them.

// By default, every block is aligned to 16 bytes. Then there is no size between 48 and 64 bytes, and an entry of 56
// bytes takes 64.
#undef MI_MAX_ALIGN_SIZE
#define MI_MAX_ALIGN_SIZE 8

// Blocks of 80 to 512 KB use size classes too, which is how the server counts them.
#define MI_ENABLE_LARGE_PAGES 1

// The server itself asks for huge pages, for the largest values only.
#define MI_NO_THP 1
// With the default of 2, memory would go back to the operating system only in whole huge pages.
#define MI_DEFAULT_ALLOW_THP 1

// A thread gives up its full pages, and owns one again when it frees a block in it, unless it already owns more than this
// many pages for that block size. The owner of a page must visit each block that another thread has freed in it. Without a
// limit, an IO thread owns most pages of a large value, and pauses after the value was freed in the background.
#define MI_DEFAULT_PAGE_MAX_RECLAIM 4

#define MI_DEBUG 0
#define MI_BUILD_RELEASE 1
#ifndef NDEBUG
#define NDEBUG 1
#endif

#include "static.c"

// Memory goes back to the operating system only when the server asks for it, on a thread that serves no clients. For
// 140 MB, it can take 50 milliseconds. By default, mimalloc also returns each block of 32 MiB or more when it is freed.
__attribute__((constructor)) static void keep_free_memory(void) {
  mi_option_set(mi_option_purge_delay, INT32_MAX);
  mi_option_set(mi_option_arena_purge_immediate_size, INT32_MAX);  // In KiB.
}

// Whether more than a sixteenth is free in the page that contains `block`, and this thread is not filling that page. False
// for memory that is not mimalloc's. `mi_unsafe_heap_page_is_under_utilized` is of no use: it skips the pages that no
// thread owns, which are nearly all.
//
// Requires: `block` is in use, so that its page exists. The owner of the page may change the counts meanwhile.
bool balas_is_in_sparse_page(const void* block) {
  const mi_page_t* page = _mi_safe_ptr_page(block);
  if (page == NULL || (mi_page_thread_id(page) == _mi_thread_id() && page->prev == NULL)) return false;
  const mi_used_t used = { .used_alloc = __atomic_load_n(&page->xused.used_alloc, __ATOMIC_RELAXED) };
  return 16 * mi_xused_used_count(used) < 15 * __atomic_load_n(&page->capacity, __ATOMIC_RELAXED);
}
