//! A blocking interface to an S3 bucket.

use super::retry::element;
use super::{DirectoryListing, if_found, settings};
use crate::args::StorageArgs;
use crate::timeout;
use client::printable;
use common::Error;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::{Path, PathPart};
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use std::io::{self, ErrorKind};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Handle};

/// How long a request may continue after a signal. This lets a request that creates a multipart upload return the
/// upload ID, which is needed to abort the upload.
const GRACE: Duration = Duration::from_millis(500);
/// The error codes that a bucket with Object Lock returns for an upload without a checksum.
const CHECKSUM_CODES: [&str; 3] = ["InvalidArgument", "InvalidRequest", "MissingContentMD5"];
/// The error codes for an object that is archived, or whose KMS key is disabled or deleted.
const DENIAL_CODES: [&str; 3] = ["InvalidObjectState", "KMS.DisabledException", "KMS.NotFoundException"];

/// The async runtime. A single background thread does the IO for all requests.
pub(super) static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build().expect("the process can open files");
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
});

struct S3Bucket {
    plain: AmazonS3,
    settings: AmazonS3Builder,
    /// The client used instead of `plain` once the bucket has required checksums. It is not the default, because some
    /// stores reject checksums.
    with_checksums: OnceLock<AmazonS3>,
    endpoint: String,
}

/// An S3 object, or a key prefix that acts as a directory.
#[derive(Clone)]
pub struct S3Object {
    bucket: Arc<S3Bucket>,
    pub key: Path,
}

impl S3Object {
    /// Parses `BUCKET/KEY`.
    pub fn parse(text: &str, storage: StorageArgs, wait_s: u32) -> Result<S3Object, Error> {
        let (name, key) = text.split_once('/').unwrap_or((text, ""));
        let Some(key) =
            Path::parse(key).ok().filter(|_| settings::is_word(name, "-._") && !key.contains('?'))
        else {
            return Err(Error::Usage(
                "expected s3://BUCKET/PREFIX, without '//', '..' or '?' in the prefix. The endpoint and the \
                 credentials come from the AWS_* environment variables"
                    .into(),
            ));
        };
        let settings = settings::from_environment(storage, wait_s)?.with_bucket_name(name);
        let endpoint = settings::endpoint(&settings).unwrap_or_else(|| "Amazon S3".into());
        let unusable = |error| Error::Usage(format!("invalid S3 settings: {}", cause(&error).1));
        let plain = settings.clone().build().map_err(unusable)?;
        let with_checksums = OnceLock::new();
        Ok(S3Object { bucket: Arc::new(S3Bucket { plain, settings, with_checksums, endpoint }), key })
    }

    pub fn join(&self, name: &str) -> S3Object {
        let part = PathPart::parse(name).unwrap_or_else(|_| name.into());
        S3Object { bucket: self.bucket.clone(), key: self.key.clone().join(part) }
    }

    pub fn parent(&self) -> Option<S3Object> {
        Some(S3Object { bucket: self.bucket.clone(), key: self.key.parent()? })
    }

    pub fn store(&self) -> &AmazonS3 {
        self.bucket.with_checksums.get().unwrap_or(&self.bucket.plain)
    }

    /// Enables checksums if their absence may have caused `error`. Returns whether to retry.
    pub fn adapt_to(&self, error: &io::Error) -> bool {
        let settings = self.bucket.settings.clone().with_checksum_algorithm(Checksum::SHA256);
        error.kind() == ErrorKind::InvalidInput
            && settings.build().is_ok_and(|store| self.bucket.with_checksums.set(store).is_ok())
    }

    pub fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let mut request = std::pin::pin!(request);
        loop {
            let signal = timeout::check_signal();
            match RUNTIME.block_on(async { tokio::time::timeout(GRACE, &mut request).await }) {
                Ok(reply) => return reply.map_err(|error| self.describe(&error)),
                Err(_) => signal.map_err(io::Error::other)?,
            }
        }
    }

    fn describe(&self, error: &object_store::Error) -> io::Error {
        let (code, text) = cause(error);
        let kind = match error {
            object_store::Error::Precondition { .. } => {
                return io::Error::other("it was replaced in the meantime");
            }
            object_store::Error::NotFound { .. } => ErrorKind::NotFound,
            _ if DENIAL_CODES.contains(&&*code) => ErrorKind::PermissionDenied,
            object_store::Error::PermissionDenied { .. } => ErrorKind::PermissionDenied,
            _ if CHECKSUM_CODES.contains(&&*code) => ErrorKind::InvalidInput,
            _ => ErrorKind::Other,
        };
        io::Error::new(kind, format!("{text} ({})", self.bucket.endpoint))
    }

    pub fn head(&self) -> io::Result<ObjectMeta> {
        self.wait(self.store().head(&self.key))
    }

    pub fn list(&self) -> io::Result<DirectoryListing> {
        let found = self.wait(self.store().list_with_delimiter(Some(&self.key)))?;
        // Skip the empty placeholder object that some programs create for the directory itself.
        let name = |key: &Path| key.filename().filter(|_| *key != self.key).map(str::to_owned);
        Ok(DirectoryListing {
            files: found.objects.iter().filter_map(|file| Some((name(&file.location)?, file.size))).collect(),
            directories: found.common_prefixes.iter().filter_map(name).collect(),
        })
    }

    /// Creates the object. Fails if it already exists with different content.
    pub fn put_new(&self, content: &[u8]) -> io::Result<()> {
        let store = self.store();
        if self.wait(store.put_opts(&self.key, content.to_vec().into(), PutMode::Create.into())).is_ok() {
            return Ok(());
        }
        // Check the object itself: the write may have succeeded with its reply lost, or the store may not support
        // conditional writes.
        match if_found(self.wait(async { store.get(&self.key).await?.bytes().await }))? {
            Some(found) if found == content => Ok(()),
            Some(_) => Err(io::Error::other("another backup was written there in the meantime")),
            None => self.put(content),
        }
    }

    pub fn put(&self, content: &[u8]) -> io::Result<()> {
        match self.wait(self.store().put(&self.key, content.to_vec().into())) {
            Err(error) if self.adapt_to(&error) => self.put(content),
            result => result.map(drop),
        }
    }

    pub fn delete(&self) -> io::Result<()> {
        self.wait(self.store().delete(&self.key))
    }
}

/// Returns the S3 error code and message of the innermost cause. The rest of the response is omitted, because it can
/// contain a session token.
fn cause(mut error: &dyn std::error::Error) -> (String, String) {
    while let Some(source) = error.source() {
        error = source;
    }
    let text = error.to_string();
    let code = element(&text, "<Code>");
    let shown = match code.zip(element(&text, "<Message>")) {
        Some((code, message)) => format!("{code}: {message}"),
        None => text.split('<').next().unwrap_or_default().trim_end_matches([':', ' ', '\n']).to_owned(),
    };
    (code.unwrap_or_default().to_owned(), printable(shown))
}
