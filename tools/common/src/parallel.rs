//! Runs work on several nodes concurrently.

use crate::Error;

type Job<'a> = Box<dyn FnOnce() -> Result<(), Error> + Send + 'a>;

/// Calls `work` for each item in its own thread. If several fail, prefers an error other than [`Error::Interrupted`].
pub fn in_parallel<T: Send, U: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<U, Error> + Sync,
) -> Result<Vec<U>, Error> {
    let (items, work) = (Vec::from_iter(items), &work);
    let mut results = Vec::from_iter(items.iter().map(|_| None));
    let mut jobs = Vec::<Job<'_>>::new();
    for (item, result) in items.into_iter().zip(&mut results) {
        jobs.push(Box::new(move || work(item).map(|value| *result = Some(value))));
    }
    run_jobs(jobs)?;
    Ok(results.into_iter().flatten().collect())
}

/// Not generic, so that the code for threads is compiled once.
fn run_jobs(jobs: Vec<Job<'_>>) -> Result<(), Error> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(jobs.into_iter().map(|job| scope.spawn(job)));
        let errors =
            threads.into_iter().filter_map(|thread| thread.join().expect("a thread does not panic").err());
        errors.min_by_key(|error| matches!(error, Error::Interrupted)).map_or(Ok(()), Err)
    })
}
