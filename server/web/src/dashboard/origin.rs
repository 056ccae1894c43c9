//! Protects the dashboard against cross-site reads and request forgery (CSRF).

use super::error::Error;
use crate::hosts::{host_name, is_listed};
use crate::message::{Request, Response};
use config::Settings;
use hyper::header::HeaderValue;

/// A custom header that the dashboard sends with every API request, even before login.
pub(super) const KEY_HEADER: &str = "balas-key";

const POLICIES: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-frame-options", "DENY"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
];

/// Adds security headers that allow only the page's own scripts, forbid parsing strings as HTML, and prevent embedding.
pub(super) fn add_policies(response: &mut Response) {
    for (name, value) in POLICIES {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
}

/// Rejects cross-origin requests, including those from another port on the same host.
pub(super) fn check_sender(request: &Request, settings: &Settings) -> Result<(), Error> {
    let is_own_site =
        request.header("sec-fetch-site").is_none_or(|site| matches!(site, "same-origin" | "none"));
    let is_own_origin = request.headers.get("origin").is_none_or(|origin| {
        let origin = origin.to_str().unwrap_or_default();
        let host = request.header("host").unwrap_or_default();
        is_own(origin, host, &settings.http_dashboard_hosts)
    });
    if !is_own_site || !is_own_origin {
        return Err(Error::ForeignOrigin);
    }
    // Also require the custom header. Requests from images and forms may lack the headers above, but cannot set a
    // custom one. A cross-origin script could set it only after a CORS preflight, which this server never approves.
    if request.headers.contains_key(KEY_HEADER) { Ok(()) } else { Err(Error::NoKeyHeader) }
}

/// Whether the browser connected over HTTPS, either directly or through a reverse proxy.
pub(super) fn is_https(request: &Request) -> bool {
    request.is_tls || request.header("origin").is_some_and(|origin| origin.starts_with("https://"))
}

/// Whether the `Origin` header identifies this dashboard. It may match either `host` or a name in `listed`
/// (`http-dashboard-hosts`), because a reverse proxy may rewrite `Host`.
fn is_own(origin: &str, host: &str, listed: &[String]) -> bool {
    let Some(("http" | "https", authority)) = origin.split_once("://") else { return false };
    authority.eq_ignore_ascii_case(host) || host_name(authority).is_some_and(|name| is_listed(&name, listed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_must_equal_the_host_or_be_listed() {
        let listed = ["ops.example.com".to_owned(), "*.nodes.example.com".to_owned()];
        let own = ["http://10.0.0.1:80", "https://OPS.example.com:8443", "http://a.b.nodes.example.com"];
        for origin in own {
            assert!(is_own(origin, "10.0.0.1:80", &listed), "{origin}");
        }
        let foreign = [
            "null",
            "",
            "http://",
            "http://10.0.0.1:81",
            "ftp://10.0.0.1:80",
            "http://ops.example.com.other.test",
            "http://other.test@ops.example.com",
            "http://othernodes.example.com",
        ];
        for origin in foreign {
            assert!(!is_own(origin, "10.0.0.1:80", &listed), "{origin}");
        }
    }
}
