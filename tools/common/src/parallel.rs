//! Runs work on several nodes concurrently.

use crate::Error;

/// Calls `work` for each item in its own thread. If several fail, prefers an error other than [`Error::Interrupted`].
pub fn in_parallel<T: Send, U: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<U, Error> + Sync,
) -> Result<Vec<U>, Error> {
    let mut results: Vec<Result<U, Error>> = std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a thread does not panic")).collect()
    });
    results.sort_by_key(|result| matches!(result, Err(Error::Interrupted)));
    results.into_iter().collect()
}
