//! The argument of `-u`: `redis://user:password@host:port/database`.

use percent_encoding::percent_decode_str;

/// The parts of a URI. Each is optional.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Uri {
    /// The scheme is `rediss` or `valkeys`.
    pub has_tls: bool,
    pub user: Option<Vec<u8>>,
    pub password: Option<Vec<u8>>,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub database: Option<i64>,
}

/// An invalid URI. The messages never quote it, because it may contain a password.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UriError {
    #[error("Invalid URI scheme")]
    Scheme,
    #[error("Illegal character in URI encoding")]
    Encoding,
    #[error("Invalid server port.")]
    Port,
    #[error("Invalid database number in URI")]
    Database,
}

impl std::str::FromStr for Uri {
    type Err = UriError;

    fn from_str(text: &str) -> Result<Uri, UriError> {
        let (scheme, mut rest) = text.split_once("://").ok_or(UriError::Scheme)?;
        let has_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(UriError::Scheme),
        };
        let mut uri = Uri { has_tls, ..Uri::default() };
        if let Some((login, after)) = rest.rsplit_once('@') {
            let (user, password) = login.split_once(':').unwrap_or(("", login));
            uri.user = Some(decode(user)?).filter(|user| !user.is_empty());
            uri.password = Some(decode(password)?);
            rest = after;
        }
        let rest = rest.split('?').next().unwrap_or_default().trim_end_matches('/');
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((ipv6, after)) => (ipv6, after.strip_prefix(':').unwrap_or(after)),
            None => authority.split_once(':').unwrap_or((authority, "")),
        };
        uri.host = (!host.is_empty()).then(|| host.to_owned());
        uri.port = (!port.is_empty()).then(|| port.parse()).transpose().map_err(|_| UriError::Port)?;
        uri.database =
            (!database.is_empty()).then(|| database.parse()).transpose().map_err(|_| UriError::Database)?;
        Ok(uri)
    }
}

fn decode(text: &str) -> Result<Vec<u8>, UriError> {
    let is_escape =
        |after: &str| after.as_bytes().get(..2).is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit));
    if text.split('%').skip(1).all(is_escape) {
        Ok(percent_decode_str(text).collect())
    } else {
        Err(UriError::Encoding)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_parts_are_optional() {
        let full = Uri {
            has_tls: true,
            user: Some("ada".into()),
            password: Some("p@:/".into()),
            host: Some("::1".into()),
            port: Some(7000),
            database: Some(3),
        };
        assert_eq!("rediss://ada:p%40:/@[::1]:7000/3/".parse(), Ok(full));
        assert_eq!("valkey://".parse(), Ok(Uri::default()));
        for text in ["redis://secret@", "redis://:secret@"] {
            assert_eq!(text.parse(), Ok(Uri { password: Some("secret".into()), ..Uri::default() }));
        }
    }

    #[test]
    fn invalid_parts_are_errors() {
        for (text, error) in [
            ("http://h", UriError::Scheme),
            ("redis://a%4@h", UriError::Encoding),
            ("redis://h:70000", UriError::Port),
            ("redis://h/x", UriError::Database),
        ] {
            assert_eq!(text.parse::<Uri>(), Err(error));
        }
    }
}
