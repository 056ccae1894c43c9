//! The memory that the process takes from the operating system.

use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// The IO thread allocates the value, and another thread frees it.
#[test]
fn the_memory_of_a_large_hash_is_returned_after_unlink() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let resident = || server.info_number("used_memory_rss");
    let empty = resident();
    for batch in 0..500 {
        let fields: String =
            (0..1000).map(|field| format!(" field:{batch}:{field} value:{field:090}")).collect();
        assert_eq!(client.call_line(&format!("HSET hash{fields}")).as_i64(), Some(1000));
    }
    let grown = resident() - empty;
    assert_eq!(client.ask(&["UNLINK", "hash"]), "1");
    wait_until("the memory is returned", SOON, || resident() - empty < grown / 3);
}
