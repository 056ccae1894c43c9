//! Validates the host names in requests, and matches them against `http-dashboard-hosts`.

use hyper::Version;
use hyper::header::{HOST, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;

/// Why a request's `Host` header is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostHeaderError {
    #[error("An HTTP/1.1 request requires a Host header.")]
    Missing,
    #[error("The request has more than one Host header.")]
    Repeated,
    #[error("The request has an invalid host.")]
    Invalid,
}

/// Validates the `Host` header (RFC 9112, 3.2). It may be empty, and HTTP/1.0 requests such as HAProxy's probes may
/// omit it. If the request target is an absolute URL, its host replaces the header.
pub(crate) fn normalize(head: &mut Parts) -> Result<(), HostHeaderError> {
    let is_valid = |host: &HeaderValue| host.is_empty() || host.to_str().ok().and_then(host_name).is_some();
    match head.headers.get_all(HOST).iter().collect::<Vec<_>>()[..] {
        [] if head.version != Version::HTTP_10 => return Err(HostHeaderError::Missing),
        [_, _, ..] => return Err(HostHeaderError::Repeated),
        [host] if !is_valid(host) => return Err(HostHeaderError::Invalid),
        _ => {}
    }
    if let Some(authority) = head.uri.authority() {
        let host = HeaderValue::from_str(authority.as_str()).ok().filter(is_valid);
        head.headers.insert(HOST, host.ok_or(HostHeaderError::Invalid)?);
    }
    Ok(())
}

/// Returns the host part of `HOST[:PORT]` in lowercase, without IPv6 brackets or a trailing dot.
pub(crate) fn host_name(authority: &str) -> Option<String> {
    let authority = authority.parse::<Authority>().ok().filter(|_| !authority.contains('@'))?;
    let name = authority.host().trim_matches(['[', ']']).trim_end_matches('.');
    (!name.is_empty()).then(|| name.to_ascii_lowercase())
}

/// Whether `http-dashboard-hosts` allows a name. `*.example.com` matches all subdomains of `example.com`.
pub(crate) fn is_listed(name: &str, listed: &[String]) -> bool {
    listed.iter().any(|entry| entry.strip_prefix('*').map_or(name == entry, |suffix| name.ends_with(suffix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_are_normalized() {
        assert_eq!(host_name("[::1]:80").as_deref(), Some("::1"));
        assert_eq!(host_name("LocalHost.").as_deref(), Some("localhost"));
        assert_eq!(
            [host_name(""), host_name("."), host_name("a b"), host_name("a/b")],
            [None, None, None, None]
        );
    }
}
