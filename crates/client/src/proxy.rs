//! Which proxy a destination is reached through. Loopback destinations never use one.

use hyper::{Uri, header::HeaderValue};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::{net::IpAddr, sync::Arc};

/// Proxy settings. The default connects directly, as traffic to validators must.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    matcher: Option<Arc<Matcher>>,
    /// The entries of `NO_PROXY`, for those with a port, which the matcher does not support.
    bypassed: Arc<[String]>,
}

impl Proxies {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, in upper or lower case.
    #[must_use]
    pub fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// As [`Self::from_env`], with another source of variables.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let set = |name: &str| Some(lookup(name)?.trim().to_owned()).filter(|v| !v.is_empty());
        let variable = |name: &str| set(name).or_else(|| set(&name.to_lowercase()));
        let no = variable("NO_PROXY").unwrap_or_default().to_lowercase();
        let entries = no.split([',', ' ']).filter(|entry| !entry.is_empty());
        if entries.clone().any(|entry| entry == "*") {
            return Self::default();
        }
        let bypassed: Arc<[String]> =
            entries.map(|entry| entry.trim_start_matches(['*', '.']).to_owned()).collect();
        // Under CGI, a request's `Proxy` header sets HTTP_PROXY.
        let is_cgi = lookup("REQUEST_METHOD").is_some();
        let http = if is_cgi { set("http_proxy") } else { variable("HTTP_PROXY") };
        let matcher = Matcher::builder()
            .all(variable("ALL_PROXY").unwrap_or_default())
            .http(http.unwrap_or_default())
            .https(variable("HTTPS_PROXY").unwrap_or_default())
            .no(bypassed.join(","))
            .build_lossy();
        Self { matcher: Some(Arc::new(matcher)), bypassed }
    }

    /// The proxy for a destination.
    pub(crate) fn intercept(&self, destination: &Uri) -> Option<Intercept> {
        let proxy = self.matcher.as_ref()?.intercept(destination)?;
        let host = destination.host()?.to_lowercase();
        let target = format!(".{host}:{}", port(destination));
        let is_bypassed = self.bypassed.iter().any(|entry| target.ends_with(&format!(".{entry}")));
        (!is_bypassed && !is_loopback(&host)).then_some(proxy)
    }

    /// The `Proxy-Authorization` header that a request for this URL needs. Only plain HTTP needs
    /// one: for HTTPS the connector sends it when it opens the tunnel.
    #[must_use]
    pub fn authorization(&self, destination: &Uri) -> Option<HeaderValue> {
        if destination.scheme_str() != Some("http") {
            return None;
        }
        self.intercept(destination)?.basic_auth().cloned()
    }
}

/// A URL's port, or the default of its scheme.
pub(crate) fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or_else(|| match uri.scheme_str() {
        Some("https") => 443,
        Some("socks5" | "socks5h") => 1080,
        _ => 80,
    })
}

/// Whether a host name in lower case, or an address, stays on this machine.
pub(crate) fn is_loopback(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        Err(_) => host.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn proxy(variables: &[(&str, &str)], url: &str) -> Option<String> {
        let lookup = |name: &str| Some(variables.iter().find(|set| set.0 == name)?.1.to_owned());
        let proxy = Proxies::from_variables(lookup).intercept(&url.parse().unwrap())?;
        proxy.uri().host().map(str::to_owned)
    }

    #[test]
    fn scheme_selects_the_variable() {
        let set = [("HTTPS_PROXY", ""), ("https_proxy", "tls:1"), ("ALL_PROXY", "http://all:1")];
        assert_eq!(proxy(&set, "https://a.test").as_deref(), Some("tls"));
        assert_eq!(proxy(&set, "http://a.test").as_deref(), Some("all"));
        assert_eq!(proxy(&[("HTTP_PROXY", "p:1")], "https://a.test"), None);
        assert_eq!(proxy(&[("HTTP_PROXY", "p:1"), ("REQUEST_METHOD", "GET")], "http://a"), None);
    }

    #[test]
    fn loopback_bypasses_the_proxy() {
        for host in ["localhost", "a.LOCALHOST", "127.0.0.9:8080", "[::1]", "[::ffff:127.0.0.1]"] {
            assert_eq!(proxy(&[("ALL_PROXY", "p:1")], &format!("http://{host}")), None, "{host}");
        }
    }

    #[test]
    fn no_proxy_matches_domains_networks_and_ports() {
        for (no, url, direct) in [
            ("*", "http://192.0.2.1", true),
            ("b.test, a.test", "https://x.a.test", true),
            ("*.a.test", "https://x.a.test", true),
            (".a.test", "https://xa.test", false),
            ("192.0.2.0/24", "http://192.0.2.1:8080", true),
            ("a.test:443", "https://a.test", true),
            ("a.test:443", "https://a.test:8443", false),
        ] {
            let proxy = proxy(&[("ALL_PROXY", "p:1"), ("no_proxy", no)], url);
            assert_eq!(proxy.is_none(), direct, "{no} {url}");
        }
    }

    #[test]
    fn proxy_password_stays_out_of_tunnels_and_logs() {
        let proxies = Proxies::from_variables(|name| {
            (name == "ALL_PROXY").then(|| "http://u:secret@p:1".to_owned())
        });
        assert!(proxies.authorization(&"http://a.test".parse().unwrap()).is_some());
        assert!(proxies.authorization(&"https://a.test".parse().unwrap()).is_none());
        assert!(!format!("{proxies:?}").contains("secret"));
    }
}
