//! Compresses a response for a client that asks for it.

use crate::message::{Request, Response, respond};
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::StatusCode;
use hyper::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderValue, VARY};
use std::io::{self, Write};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ContentEncoding {
    Plain,
    Gzip,
}

impl ContentEncoding {
    pub(crate) fn accepted_by(request: &Request) -> ContentEncoding {
        let headers = request.headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
        ContentEncoding::choose(&headers.collect::<Vec<_>>().join(","))
    }

    /// Chooses the encoding from an `Accept-Encoding` value such as `br, gzip;q=0.5, *;q=0`. A weight of 0 forbids an
    /// encoding.
    fn choose(accepted: &str) -> ContentEncoding {
        let weight_of = |wanted: &str| {
            let mut entries =
                accepted.split(',').map(|entry| entry.split_once(';').unwrap_or((entry, "q=1")));
            let (_, weight) = entries.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
            Some(weight.split_once('=').and_then(|(_, number)| number.trim().parse().ok()).unwrap_or(0.0))
        };
        let weight: Option<f32> = weight_of("gzip").or_else(|| weight_of("*"));
        if weight.is_some_and(|weight| weight > 0.0) { ContentEncoding::Gzip } else { ContentEncoding::Plain }
    }

    /// Creates a 200 response with `body` in this encoding.
    pub(crate) fn respond(self, content_type: &'static str, body: Vec<u8>) -> Response {
        let compressed = (self == ContentEncoding::Gzip).then(|| compress(&body).ok()).flatten();
        let is_compressed = compressed.is_some();
        let mut response = respond(StatusCode::OK, content_type, compressed.unwrap_or(body));
        if is_compressed {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response.headers_mut().insert(VARY, HeaderValue::from_static("accept-encoding"));
        response
    }
}

fn compress(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes)?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_only_if_it_is_accepted() {
        for accepted in ["gzip", "br, GZIP", "deflate,gzip ; q=0.5", "*", "*;q=0, gzip"] {
            assert_eq!(ContentEncoding::choose(accepted), ContentEncoding::Gzip, "{accepted}");
        }
        for accepted in
            ["", "identity", "zstd", "gzip;q=0", "gzip;q=0.000, *", "gzip;", "gzip;q=x", "gzipped"]
        {
            assert_eq!(ContentEncoding::choose(accepted), ContentEncoding::Plain, "{accepted}");
        }
    }
}
