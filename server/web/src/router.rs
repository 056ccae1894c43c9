//! Routes requests to their handlers.

use crate::dashboard::Dashboard;
use crate::message::{Request, Response, text};
use crate::{health, metrics};
use hyper::StatusCode;
use hyper::header::{ALLOW, HeaderValue};
use node::Server;
use std::sync::Arc;

/// The handlers, with their state.
pub(crate) struct Router {
    server: Arc<Server>,
    dashboard: Arc<Dashboard>,
}

impl Router {
    /// Creates the router and starts the dashboard.
    ///
    /// Requires: called from within the `http` thread's tokio runtime.
    pub(crate) fn new(server: Arc<Server>) -> Router {
        Router { dashboard: Dashboard::start(server.clone()), server }
    }

    pub(crate) async fn answer(&self, request: Request) -> Response {
        let server = &self.server;
        match request.path() {
            path if is_probe(path) && !request.only_reads() => wrong_method(),
            "/metrics" | "/figures" if !request.only_reads() => wrong_method(),
            "/healthz" => health::healthz(server),
            "/readyz" => health::readyz(server, &request),
            "/primary" => health::primary(server),
            "/replica" => health::replica(server),
            "/metrics" => metrics::prometheus(server, &request).await.unwrap_or_else(|no| no.response()),
            "/figures" => metrics::as_json(server, &request).await.unwrap_or_else(|no| no.response()),
            // The dashboard handles all other paths, including unknown ones.
            _ => self.dashboard.answer(&request).await,
        }
    }
}

/// Whether a path is a health probe. Probes need neither TLS nor a certificate, and are not rate limited.
pub(crate) fn is_probe(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz" | "/primary" | "/replica")
}

fn wrong_method() -> Response {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "This page supports only GET and HEAD.");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
