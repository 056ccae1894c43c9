//! The retry policy for S3. It sits below `object_store`, so it sees every request and every complete response.
//!
//! **Invariant:** callers send only requests that are safe to repeat.

use bytes::Bytes;
use common::clock::{POLL_MS, Stopwatch};
use http_body_util::{BodyExt, Limited};
use object_store::ClientOptions;
use object_store::client::{HttpClient, HttpConnector, HttpService, ReqwestConnector};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long to retry if the store has never responded. This is short because the endpoint is probably wrong.
const FIRST_WAIT_S: u32 = 5;
const PAUSE_MS_MAX: u64 = 2000;
/// The size limit for a response, larger than any file block or listing page.
const REPLY_BYTES_MAX: usize = 16 << 20;
/// The codes of transient errors that can arrive with HTTP status 200, 400 or 409.
#[rustfmt::skip]
const TEMPORARY_CODES: [&str; 9] = [
    "BadDigest", "ConditionalRequestConflict", "IncompleteBody", "InternalError", "OperationAborted", "RequestTimeout",
    "ServiceUnavailable", "SlowDown", "XAmzContentSHA256Mismatch",
];

/// Whether the store has ever responded. This is global because a command uses only one endpoint.
static HAS_ANSWERED: AtomicBool = AtomicBool::new(false);

/// An HTTP layer that retries a request for `wait_s` seconds after its first failure.
#[derive(Debug)]
pub(super) struct RetryLayer<T> {
    pub inner: T,
    pub wait_s: u32,
}

impl HttpConnector for RetryLayer<ReqwestConnector> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(RetryLayer { inner: self.inner.connect(options)?, wait_s: self.wait_s }))
    }
}

#[async_trait::async_trait]
impl HttpService for RetryLayer<HttpClient> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut failing = None;
        loop {
            let reply = attempt(&self.inner, request.clone()).await;
            let has_failed = reply.as_ref().map_or(true, |(reply, body)| is_temporary(reply, body));
            let waited_ms = failing.get_or_insert_with(Stopwatch::start).elapsed_ms();
            let limit_s = if HAS_ANSWERED.load(Ordering::Relaxed) { self.wait_s } else { FIRST_WAIT_S };
            if !has_failed || waited_ms / 1000 >= limit_s.min(self.wait_s).into() {
                return reply.map(|(reply, _)| reply);
            }
            tokio::time::sleep(Duration::from_millis(waited_ms.clamp(POLL_MS, PAUSE_MS_MAX))).await;
        }
    }
}

async fn attempt(client: &HttpClient, request: HttpRequest) -> Result<(HttpResponse, Bytes), HttpError> {
    let (head, body) = client.execute(request).await?.into_parts();
    HAS_ANSWERED.store(true, Ordering::Relaxed);
    let body = Limited::new(body, REPLY_BYTES_MAX).collect().await.map_err(std::io::Error::other);
    let body = body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?.to_bytes();
    Ok((HttpResponse::from_parts(head, body.clone().into()), body))
}

fn is_temporary(reply: &HttpResponse, body: &[u8]) -> bool {
    match reply.status().as_u16() {
        408 | 429 | 500 | 502.. => true,
        // Do not search file data for an error code, because it can contain arbitrary text.
        _ if reply.headers().contains_key("content-range") => false,
        _ => element(&String::from_utf8_lossy(body), "<Code>")
            .is_some_and(|code| TEMPORARY_CODES.contains(&code)),
    }
}

/// Returns the text between the first occurrence of the opening XML tag `tag` and the next tag.
pub(super) fn element<'x>(xml: &'x str, tag: &str) -> Option<&'x str> {
    Some(xml.split_once(tag)?.1.split_once('<')?.0)
}
