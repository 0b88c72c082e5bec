//! Protects a listener on a loopback address against DNS rebinding, by checking the header `Host`.
//!
//! Invariant: a foreign web page reads nothing at such a port through its visitor's browser. The
//! page's host name may resolve to 127.0.0.1 once it is open, and the browser then treats this
//! server as the page's own origin. Only `Host` tells them apart. A port that other machines reach
//! may have any name, such as that of a Kubernetes Service, and is not checked.

use crate::http::{error::ApiError, layer::Layered};
use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, header, uri::Authority},
    response::{IntoResponse, Response},
};
use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// The host names under which a port is served. The default allows all names.
#[derive(Clone, Debug, Default)]
pub struct Hosts(Option<Arc<[String]>>);

impl Hosts {
    /// Returns the hosts for a listener. On a loopback address these are `localhost`, every IP
    /// address and the `allowed` names. On any other address all names are allowed.
    #[must_use]
    pub fn of(listen: IpAddr, allowed: &[String]) -> Self {
        Self(listen.to_canonical().is_loopback().then(|| allowed.into()))
    }

    /// Passes a request to the router, or responds with 421 if its `Host` is not allowed.
    pub fn handle(&self, router: &Layered, request: Request) -> BoxFuture<'static, Response> {
        match self.check(request.headers()) {
            Ok(()) => router.handle(request),
            Err(error) => ready(error.into_response()).boxed(),
        }
    }

    /// Rejects a `Host` that is not allowed. A request without one passes, as in HTTP/1.0.
    fn check(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some((allowed, host)) = self.0.as_ref().zip(headers.get(header::HOST)) else {
            return Ok(());
        };
        // Rebinding needs a name that DNS resolves, so any IP address passes, here with its port.
        if host.to_str().is_ok_and(|host| host.parse::<SocketAddr>().is_ok()) {
            return Ok(());
        }

        let host = String::from_utf8_lossy(host.as_bytes()).to_ascii_lowercase();
        let authority = host.parse::<Authority>().ok();
        let name = authority.as_ref().map_or(host.as_str(), Authority::host);
        let address = name.trim_start_matches('[').trim_end_matches(']');
        let is_address = address.parse::<IpAddr>().is_ok();
        let is_localhost = name == "localhost" || name.ends_with(".localhost");
        let is_allowed = allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(name));
        if is_address || is_localhost || is_allowed {
            return Ok(());
        }

        let name: String = name.chars().take(80).collect();
        let detail = format!("Host {name:?} is not allowed on a loopback listener");
        Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, "foreign_host", detail)
            .field("Host")
            .fix(format!(
                "use the server's address, or start the server with --allowed-host {name}"
            )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use std::net::{Ipv4Addr, Ipv6Addr};

    #[test]
    fn a_port_of_this_machine_alone_is_served_under_no_foreign_name() {
        let allowed = ["Ledger.example".to_owned()];
        let accepts = |listen: IpAddr, host: &'static str| {
            let headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static(host))]);
            Hosts::of(listen, &allowed).check(&headers).is_ok()
        };
        let mapped = Ipv4Addr::LOCALHOST.to_ipv6_mapped();
        let local: [IpAddr; 3] =
            [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into(), mapped.into()];
        for listen_address in local {
            for host in [
                "localhost:8080",
                "LOCALHOST",
                "a.localhost:1",
                "127.0.0.1:8080",
                "[::1]:8080",
                "ledger.example",
            ] {
                assert!(accepts(listen_address, host), "{host} at {listen_address}");
            }
            for host in ["rebound.example:8080", "localhost.example", "127.0.0.1.example", "a b"] {
                assert!(!accepts(listen_address, host), "{host} at {listen_address}");
            }
        }
        assert!(accepts(Ipv4Addr::UNSPECIFIED.into(), "prod-api.apps.svc:8080"));
        assert!(Hosts::of(mapped.into(), &[]).check(&HeaderMap::new()).is_ok(), "HTTP/1.0");
    }
}
