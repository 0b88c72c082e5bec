//! Reads a bucket that only the cluster can reach.
//!
//! A temporary pod runs `cretoai-operator relay`, and a local HTTP proxy forwards each connection
//! to it. Credentials and backup keys stay on this machine.

use super::{
    existing::{create_missing, value},
    restore::{Restore, prepare_namespace},
    temporary_pod,
};
use crate::{
    access::{Scope, limited},
    error::Error,
    seen::OPERATOR,
};
use cretoai_crds::{CretoClusterSpec, RELAY_PORT};
use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{Api, ResourceExt, api::ListParams};
use serde_json::json;
use std::{io, net::Ipv4Addr, sync::Arc};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

const MAX_HEAD_BYTES: u64 = 64 << 10;
/// The pod ends by itself if this command is killed.
const DEADLINE_SECONDS: i64 = 24 * 3600;

/// A running relay.
pub(super) struct Relay {
    scope: Scope,
    pod: String,
    /// The URL of the local proxy.
    pub(super) url: String,
}

impl Relay {
    /// Starts a pod that is placed like the Jobs of `spec`.
    pub(super) async fn start(
        scope: &Scope,
        wanted: &Restore,
        spec: &CretoClusterSpec,
        secrets: &[Secret],
    ) -> Result<Self, Error> {
        let image = match &wanted.relay_image {
            Some(image) => image.clone(),
            None => operator_image(scope).await?,
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        prepare_namespace(scope, wanted, None).await?;
        let is_needed =
            |secret: &&Secret| spec.pod_template.image_pull_secrets.contains(&secret.name_any());
        for mut secret in secrets.iter().filter(is_needed).cloned() {
            spec.inherited_metadata.add_to(&mut secret.metadata);
            create_missing(scope, wanted.trial, &mut secret).await?;
        }
        let mut pod = temporary_pod::manifest(spec, "creto-relay-", &image, "relay");
        // Egress policies for the bucket select this label.
        pod["metadata"]["labels"]["app.kubernetes.io/name"] = json!("cretoai-backup");
        pod["spec"]["activeDeadlineSeconds"] = json!(DEADLINE_SECONDS);
        if let Some(resources) = spec.backup.as_ref().and_then(|backup| backup.resources.as_ref()) {
            pod["spec"]["containers"][0]["resources"] = json!(resources);
        }
        for (field, value) in json!(spec.placement)["jobs"].as_object().into_iter().flatten() {
            pod["spec"][field] = value.clone();
        }
        let pod = temporary_pod::start(scope, pod).await?;
        eprintln!("reading the bucket through pod/{pod}");
        tokio::spawn(serve(listener, scope.api(), pod.clone(), Arc::new(proxies(spec, secrets))));
        Ok(Self { scope: scope.clone(), pod, url })
    }

    pub(super) async fn stop(self) {
        temporary_pod::delete(&self.scope, &self.pod).await;
    }
}

/// The image of the operator. Anybody can label a pod, so the candidates have to agree.
async fn operator_image(scope: &Scope) -> Result<String, Error> {
    let (api, selector) =
        (Api::<Pod>::all(scope.client.clone()), ListParams::default().labels(OPERATOR));
    let pods =
        limited("looking for the operator's image, without --relay-image", api.list(&selector))
            .await?;
    let containers = pods.into_iter().filter_map(|pod| pod.spec).flat_map(|spec| spec.containers);
    let mut images: Vec<String> = containers
        .filter(|container| container.name == "operator")
        .filter_map(|container| container.image)
        .collect();
    images.dedup();
    match images.as_slice() {
        [image] => Ok(image.clone()),
        _ => Err(Error::Connect(format!(
            "the operator's image is not clear from {images:?}; pass --relay-image"
        ))),
    }
}

/// The proxies of `spec.backup.env`, which the cluster's own pods use.
fn proxies(spec: &CretoClusterSpec, secrets: &[Secret]) -> Matcher {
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

async fn serve(listener: TcpListener, api: Api<Pod>, pod: String, proxies: Arc<Matcher>) {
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
