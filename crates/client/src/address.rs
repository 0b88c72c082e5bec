//! A server's base URL. Credentials in it become a header, and appear in no message.

use crate::Error;
use cretoai_control::api::encode_base64;
use hyper::{Uri, header::HeaderValue};
use percent_encoding::percent_decode_str;
use std::sync::Arc;

/// A parsed base URL.
pub(crate) struct Address {
    /// Scheme, host, port and path prefix, without credentials or a trailing slash.
    pub(crate) base: Arc<str>,
    /// The `Authorization` header for the URL's user and password.
    pub(crate) basic: Option<HeaderValue>,
}

impl Address {
    pub(crate) fn parse(address: &str) -> Result<Self, Error> {
        Self::try_parse(address.trim()).ok_or_else(|| Error::Address(redacted(address)))
    }

    fn try_parse(address: &str) -> Option<Self> {
        let uri: Uri = address.parse().ok()?;
        let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
        // An `@` in the path is the end of a password that has an unescaped slash.
        if address.contains(['?', '#']) || uri.path().contains('@') {
            return None;
        }
        let authority = uri.authority()?.as_str();
        let (user, host) = match authority.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, authority),
        };
        let name = uri.host().filter(|name| !name.is_empty())?;
        if host != name && uri.port_u16().is_none() {
            return None;
        }
        let basic = match user {
            None => None,
            Some(user) => {
                let mut pair: Vec<u8> = percent_decode_str(user).collect();
                if !user.contains(':') {
                    pair.push(b':');
                }
                let mut value =
                    HeaderValue::try_from(format!("Basic {}", encode_base64(&pair))).ok()?;
                value.set_sensitive(true);
                Some(value)
            }
        };
        let prefix = uri.path().trim_end_matches('/');
        Some(Self { base: format!("{scheme}://{host}{prefix}").into(), basic })
    }

    pub(crate) fn is_https(&self) -> bool {
        self.base.starts_with("https:")
    }
}

/// A URL for messages: whatever may be a user and a password is masked.
#[must_use]
pub fn redacted(url: &str) -> String {
    let Some((before, host)) = url.rsplit_once('@') else { return url.to_owned() };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://***@{host}"),
        None => format!("***@{host}"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn base_url_keeps_prefix_and_drops_trailing_slash() {
        for (typed, base) in [
            ("http://prod-api:8080", "http://prod-api:8080"),
            ("https://ledger.example/", "https://ledger.example"),
            ("http://[::1]:1", "http://[::1]:1"),
            ("https://a/team/ledger/", "https://a/team/ledger"),
            (" HTTPS://a\r", "https://a"),
        ] {
            assert_eq!(&*Address::parse(typed).unwrap().base, base);
        }
    }

    #[test]
    fn malformed_url_is_rejected() {
        for bad in ["", "a:8080", "ftp://a", "http://a?b", "http://a/#b", "http://", "http://a:x"] {
            assert!(matches!(Address::parse(bad), Err(Error::Address(_))), "{bad}");
        }
    }

    #[test]
    fn password_becomes_a_header_and_is_never_printed() {
        let address = Address::parse("http://u:p%40ss@a/b").unwrap();
        assert_eq!(&*address.base, "http://a/b");
        assert_eq!(address.basic.unwrap(), "Basic dTpwQHNz");
        for bad in ["u:secret@a", "ftp://u:secret@a", "http://u:1/secret@a", "http://u:secret#@a"] {
            let error = Address::parse(bad).map(drop).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
    }
}
