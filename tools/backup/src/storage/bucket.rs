//! Requests to a bucket of S3, for threads that wait for their results.

use super::{Listing, if_found, settings};
use crate::args::Storage;
use client::printable;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::{Path, PathPart};
use object_store::{BackoffConfig, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use survey::Error;
use tokio::runtime::{Builder, Handle};

/// The time for repetitions until a store has answered once. Most likely, its address is wrong.
const FIRST_WAIT_S: u32 = 5;
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// One thread moves the bytes of all requests.
pub static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build().expect("the process can open files");
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
});

struct Bucket {
    patient: AmazonS3,
    impatient: AmazonS3,
    has_answered: AtomicBool,
    endpoint: String,
}

/// An object, or the prefix of several.
#[derive(Clone)]
pub struct Object {
    bucket: Arc<Bucket>,
    pub key: Path,
}

fn client(settings: AmazonS3Builder, wait_s: u32) -> Result<AmazonS3, Error> {
    let retry = RetryConfig {
        backoff: BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() },
        max_retries: usize::MAX,
        retry_timeout: Duration::from_secs(wait_s.into()),
    };
    let built = settings.with_retry(retry).build();
    built.map_err(|error| Error::Usage(format!("the settings for S3 cannot be used: {}", cause(&error))))
}

impl Object {
    /// Parses `BUCKET/KEY`.
    pub fn parse(text: &str, storage: Storage, wait_s: u32) -> Result<Object, Error> {
        let (name, key) = text.split_once('/').unwrap_or((text, ""));
        let Some(key) =
            Path::parse(key).ok().filter(|_| settings::is_word(name, "-._") && !key.contains('?'))
        else {
            return Err(Error::Usage(
                "expected s3://BUCKET/PREFIX, without '//', '..' or '?' in the prefix. The endpoint and the credentials come \
                 from the AWS_* variables"
                    .into(),
            ));
        };
        let settings = settings::from_environment(storage)?.with_bucket_name(name);
        let endpoint = settings::endpoint(&settings).unwrap_or_else(|| "Amazon S3".into());
        let impatient = client(settings.clone(), wait_s.min(FIRST_WAIT_S))?;
        let patient = client(settings.with_credentials(impatient.credentials().clone()), wait_s)?;
        Ok(Object {
            bucket: Arc::new(Bucket { patient, impatient, has_answered: false.into(), endpoint }),
            key,
        })
    }

    pub fn join(&self, name: &str) -> Object {
        let part = PathPart::parse(name).unwrap_or_else(|_| name.into());
        Object { bucket: self.bucket.clone(), key: self.key.clone().join(part) }
    }

    pub fn parent(&self) -> Option<Object> {
        Some(Object { bucket: self.bucket.clone(), key: self.key.parent()? })
    }

    pub fn store(&self) -> &AmazonS3 {
        let bucket = &self.bucket;
        if bucket.has_answered.load(Ordering::Relaxed) { &bucket.patient } else { &bucket.impatient }
    }

    pub fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let reply = RUNTIME.block_on(request).map_err(|error| match error {
            object_store::Error::Precondition { .. } => io::Error::other("it has been replaced meanwhile"),
            object_store::Error::NotFound { .. } => {
                io::Error::new(io::ErrorKind::NotFound, self.describe(&error))
            }
            _ => io::Error::other(self.describe(&error)),
        })?;
        self.bucket.has_answered.store(true, Ordering::Relaxed);
        Ok(reply)
    }

    fn describe(&self, error: &object_store::Error) -> String {
        format!("{} ({})", cause(error), self.bucket.endpoint)
    }

    pub fn head(&self) -> io::Result<ObjectMeta> {
        self.wait(self.store().head(&self.key))
    }

    pub fn list(&self) -> io::Result<Listing> {
        let found = self.wait(self.store().list_with_delimiter(Some(&self.key)))?;
        // Some programs create an empty object for the directory itself.
        let name = |key: &Path| key.filename().filter(|_| *key != self.key).map(str::to_owned);
        Ok(Listing {
            files: found.objects.iter().filter_map(|file| Some((name(&file.location)?, file.size))).collect(),
            directories: found.common_prefixes.iter().filter_map(name).collect(),
        })
    }

    /// Fails if the object exists with another content.
    pub fn put_new(&self, content: &[u8]) -> io::Result<()> {
        let store = self.store();
        let create =
            self.bucket.impatient.put_opts(&self.key, content.to_vec().into(), PutMode::Create.into());
        if self.wait(create).is_ok() {
            return Ok(());
        }
        // The reply may have been lost, and not every store has conditional writes.
        match if_found(self.wait(async { store.get(&self.key).await?.bytes().await }))? {
            Some(found) if found == content => Ok(()),
            Some(_) => Err(io::Error::other("another backup has been written there meanwhile")),
            None => self.wait(store.put(&self.key, content.to_vec().into())).map(drop),
        }
    }

    pub fn delete(&self) -> io::Result<()> {
        self.wait(self.store().delete(&self.key))
    }
}

/// Returns the innermost cause. Of a reply, it keeps only the code and the message, because the rest can quote a session token.
fn cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    let text = error.to_string();
    let element = |tag| Some(text.split_once(tag)?.1.split_once('<')?.0);
    printable(match element("<Code>").zip(element("<Message>")) {
        Some((code, message)) => format!("{code}: {message}"),
        None => text.split('<').next().unwrap_or_default().trim_end_matches([':', ' ', '\n']).to_owned(),
    })
}
