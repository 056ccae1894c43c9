//! The dashboard's static files, which are embedded in the binary.

use super::error::Error;
use crate::message::{Request, Response, respond};
use hyper::StatusCode;

/// Pairs each named file in the `assets` directory with its contents.
macro_rules! embedded {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../assets/", $name)))),*]
    };
}

const PAGE: &str = include_str!("../../assets/index.html");

const FILES: &[(&str, &str)] = embedded![
    "api.js",
    "charts.js",
    "diagram.js",
    "dom.js",
    "failover.js",
    "format.js",
    "history.js",
    "icon.svg",
    "login.js",
    "main.js",
    "memory.js",
    "migrations.js",
    "node.js",
    "route.js",
    "shards.js",
    "status.js",
    "style.css",
    "tables.js",
    "totals.js",
    "treemap.js",
    "uplot-1.6.32/LICENSE",
    "uplot-1.6.32/uPlot.iife.min.js",
    "uplot-1.6.32/uPlot.min.css",
];

/// Serves the page or a static file. These contain no node data, so they need no login.
pub(super) fn get(request: &Request) -> Result<Response, Error> {
    if !request.only_reads() {
        return Err(Error::NotFound);
    }
    if request.path() == "/" {
        return Ok(respond(StatusCode::OK, "text/html; charset=utf-8", PAGE));
    }
    let wanted = request.path().strip_prefix("/assets/");
    let &(name, content) = FILES.iter().find(|(name, _)| Some(*name) == wanted).ok_or(Error::NotFound)?;
    let content_type = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Ok(respond(StatusCode::OK, content_type, content))
}
