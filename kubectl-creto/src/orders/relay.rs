//! The client of `cretoai-operator relay`, which lends this machine only the network of a pod.
//!
//! It serves scripts that pass the operator's image as `--relay-image`, and images before 0.7. A
//! local HTTP proxy forwards each connection to the pod.

use super::existing::value;
use crate::access::limited;
use cretoai_crds::{CretoClusterSpec, RELAY_PORT};
use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Api;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

const MAX_HEAD_BYTES: u64 = 64 << 10;

/// The proxies of `spec.backup.env`, which the cluster's own pods use.
pub(super) fn proxies(spec: &CretoClusterSpec, secrets: &[Secret]) -> Matcher {
    let variable = |name: &str| {
        let mut all = spec.backup.iter().flat_map(|backup| &backup.env);
        let Some(found) = all.find(|variable| variable.name.eq_ignore_ascii_case(name)) else {
            return String::new();
        };
        match found.value_from.as_ref().map(|source| &source.secret_key_ref) {
            Some(source) => {
                String::from_utf8_lossy(value(secrets, &source.name, &source.key)).trim().to_owned()
            }
            None => found.value.clone().unwrap_or_default(),
        }
    };
    Matcher::builder()
        .all(variable("ALL_PROXY"))
        .http(variable("HTTP_PROXY"))
        .https(variable("HTTPS_PROXY"))
        .no(variable("NO_PROXY"))
        .build()
}

pub(super) async fn serve(
    listener: TcpListener,
    api: Api<Pod>,
    pod: String,
    proxies: Arc<Matcher>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let (api, pod, proxies) = (api.clone(), pod.clone(), Arc::clone(&proxies));
        tokio::spawn(async move {
            if let Err(error) = forward(stream, &api, &pod, &proxies).await {
                eprintln!("warning: pod/{pod}: {error}");
            }
        });
    }
}

/// The address to connect to for the request with this `head`, and the head to send there. There is
/// none for a tunnel that leads straight to the bucket.
fn route(head: &str, proxies: &Matcher) -> Option<(String, Option<String>)> {
    let (line, headers) = head.split_once("\r\n")?;
    let (is_tunnel, target) = (line.starts_with("CONNECT "), line.split(' ').nth(1)?);
    let uri: Uri =
        if is_tunnel { format!("https://{target}") } else { target.into() }.parse().ok()?;
    let address = |uri: &Uri| Some(format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(80)));
    let Some(proxy) = proxies.intercept(&uri) else {
        return Some((address(&uri)?, (!is_tunnel).then(|| head.to_owned())));
    };
    // A second plain request on this connection would lack the credentials.
    let close = if is_tunnel { "" } else { "Connection: close\r\n" };
    let credentials = proxy.basic_auth().and_then(|value| value.to_str().ok());
    let added = credentials.map(|value| format!("Proxy-Authorization: {value}\r\n{close}"));
    Some((address(proxy.uri())?, Some(format!("{line}\r\n{}{headers}", added.unwrap_or_default()))))
}

async fn forward(local: TcpStream, api: &Api<Pod>, pod: &str, proxies: &Matcher) -> io::Result<()> {
    let (mut local, mut head) = (BufReader::new(local), String::new());
    let mut bounded = (&mut local).take(MAX_HEAD_BYTES);
    while !head.ends_with("\r\n\r\n") {
        if bounded.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let (target, head) = route(&head, proxies).ok_or(io::ErrorKind::InvalidData)?;
    let forwarder = limited("forwarding a port", api.portforward(pod, &[RELAY_PORT])).await;
    let mut forwarder = forwarder.map_err(|error| io::Error::other(error.to_string()))?;
    let stream = forwarder.take_stream(RELAY_PORT).ok_or(io::ErrorKind::NotConnected)?;
    let (mut remote, mut response) = (BufReader::new(stream), String::new());
    remote.write_all(format!("{target}\n").as_bytes()).await?;
    (&mut remote).take(MAX_HEAD_BYTES).read_line(&mut response).await?;
    if response != "\n" {
        return Err(io::Error::other(format!("cannot reach {target}: {}", response.trim_end())));
    }
    match head {
        Some(head) => remote.write_all(head.as_bytes()).await?,
        None => local.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?,
    }
    // Either side may reset the connection, and the bucket's client reports what matters.
    drop(copy_bidirectional(&mut local, &mut remote).await);
    forwarder.abort();
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    #[test]
    fn request_takes_the_route_of_the_clusters_own_pods() {
        let env = [("HTTPS_PROXY", "http://a:b@proxy.test:3128"), ("no_proxy", ".svc")]
            .map(|(name, value)| json!({ "name": name, "value": value }));
        let spec = json!({ "replicas": 4, "backup": { "destination": {}, "env": env } });
        let proxies = proxies(&serde_json::from_value(spec).unwrap(), &[]);
        let route = |line: &str| route(&format!("{line} HTTP/1.1\r\n\r\n"), &proxies).unwrap();
        assert_eq!(route("CONNECT minio.svc:9000"), ("minio.svc:9000".into(), None));
        let (target, head) = route("GET http://minio.svc/chains");
        assert!(target == "minio.svc:80" && !head.unwrap().contains("Authorization"));
        let (target, head) = route("CONNECT s3.test:443");
        assert!(target == "proxy.test:3128" && head.unwrap().contains("Basic YTpi\r\n"));
    }
}
