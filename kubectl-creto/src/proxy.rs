//! Proxy selection, as kubectl does it.
//!
//! The kube crate compares NO_PROXY with the proxy's address instead of the API server's, and fails
//! on entries that kubectl ignores. So the proxy is chosen here.

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use std::{
    env,
    net::IpAddr,
    process::{Command, ExitCode},
};

/// Returns the environment variable `name`, or its lower-case form, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    let read = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
    read(name).or_else(|| read(&name.to_ascii_lowercase()))
}

/// Returns the proxy for `server`, if any.
///
/// `configured` is the kubeconfig's `proxy-url`, which always applies. HTTPS_PROXY and HTTP_PROXY
/// apply unless the server is on loopback or matches NO_PROXY.
pub fn select(
    server: &Uri,
    configured: Option<String>,
    variable: impl Fn(&str) -> Option<String>,
) -> Option<String> {
    if let Some(proxy) = configured.filter(|proxy| !proxy.is_empty()) {
        return Some(proxy);
    }

    let is_plain = server.scheme_str() == Some("http");
    let proxy = variable(if is_plain { "HTTP_PROXY" } else { "HTTPS_PROXY" })?;
    let proxy = if proxy.contains("://") { proxy } else { format!("http://{proxy}") };

    // hyper's matcher knows neither ports nor "*.", so both are stripped from NO_PROXY's entries.
    let port = format!(":{}", server.port_u16().unwrap_or(if is_plain { 80 } else { 443 }));
    let listed = variable("NO_PROXY").unwrap_or_default();
    let entries = listed.split(',').map(str::trim).map(|entry| {
        let entry = entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['[', ']']);
        entry.strip_prefix("*.").unwrap_or(entry)
    });
    let entries: Vec<&str> = entries.chain(["localhost", "127.0.0.0/8", "::1"]).collect();

    // The matcher only decides whether `server` is exempt, so its own proxy URL is a placeholder.
    let matcher = Matcher::builder().all("http://proxy").no(entries.join(",")).build_lossy();
    let is_exempt = entries.contains(&"*") || matcher.intercept(server).is_none();
    if is_exempt { None } else { Some(proxy) }
}

/// Returns the NO_PROXY value `listed` without the entries on which the kube crate fails, or `None`
/// if it has no such entry.
///
/// An entry is valid if it is an IP address, a CIDR range or a host. `*` is valid only by itself.
fn cleaned(listed: &str) -> Option<String> {
    let is_valid = |entry: &&str| {
        let entry = entry.trim();
        // An entry without a prefix length gets 0, which is valid for any address.
        let (address, bits) = entry.split_once('/').unwrap_or((entry, "0"));
        match (address.parse::<IpAddr>(), bits.parse::<u8>()) {
            (Ok(address), Ok(bits)) => bits <= if address.is_ipv4() { 32 } else { 128 },
            _ => listed.trim() == "*" || entry.parse::<Uri>().is_ok_and(|uri| uri.host().is_some()),
        }
    };

    let valid = listed.split(',').filter(is_valid).collect::<Vec<_>>().join(",");
    if valid == listed {
        return None;
    }

    // A `*` among other entries exempts every server, so it replaces the list.
    let matches_all = listed.split(',').any(|entry| entry.trim() == "*");
    Some(if matches_all { "*".to_owned() } else { valid })
}

/// Runs this command again with a cleaned NO_PROXY, if the kube crate would fail on it (a trailing
/// comma is enough). Returns that run's exit code, or `None` if this process has to do the work. A
/// process cannot change its own environment in safe Rust.
pub fn rerun_if_needed() -> Option<ExitCode> {
    let cleaned = cleaned(&variable("NO_PROXY")?)?;
    let mut command = Command::new(env::current_exe().ok()?);
    command.args(env::args_os().skip(1)).env("NO_PROXY", &cleaned).env("no_proxy", &cleaned);
    let code = command.status().ok()?.code().and_then(|code| u8::try_from(code).ok());
    Some(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn selected(server: &str, configured: Option<&str>, no_proxy: &str) -> Option<String> {
        select(&server.parse().unwrap(), configured.map(str::to_owned), |name| match name {
            "HTTPS_PROXY" => Some("user:secret@proxy.corp.example:3128".to_owned()),
            "NO_PROXY" => Some(no_proxy.to_owned()),
            _ => None,
        })
    }

    #[test]
    fn no_proxy_is_matched_against_the_api_server() {
        let server = "https://api.k8s.example:6443";
        for listed in
            ["*", "a,*", "k8s.example", ".k8s.example", "*.k8s.example", "k8s.example:6443"]
        {
            assert_eq!(selected(server, None, listed), None, "{listed}");
        }
        let proxy = Some("http://user:secret@proxy.corp.example:3128".to_owned());
        for listed in ["", ".corp.example", "k8s.example:443", "8s.example"] {
            assert_eq!(selected(server, None, listed), proxy, "{listed}");
        }
        assert_eq!(selected("https://10.1.2.3", None, "a, 10.0.0.0/8"), None);
        assert_eq!(selected("https://10.1.2.3", None, "*"), None);
        assert_eq!(selected("https://127.0.0.1:6443", None, ""), None);
    }

    #[test]
    fn proxy_url_of_the_kubeconfig_overrides_the_environment() {
        let tunnel = "socks5://localhost:1080";
        assert_eq!(selected("https://127.0.0.1", Some(tunnel), "*").as_deref(), Some(tunnel));
    }

    #[test]
    fn invalid_no_proxy_entries_are_dropped_once() {
        assert_eq!(cleaned("a, .b,10.0.0.0/8,::1,*.c"), None);
        for (listed, expected) in [("a,,b,", "a,b"), ("a b,<local>,c", "c"), ("a,*", "*")] {
            assert_eq!(cleaned(listed).as_deref(), Some(expected));
            assert_eq!(cleaned(expected), None);
        }
    }
}
