//! `kubectl creto connect`: forwards a local port to the gateway, with one client's credentials.
//!
//! The gateway is the Deployment that serves the ledger's HTTP API. Each client in
//! `spec.api.clients` has a Secret with its token, which this command puts into a temporary file.

use crate::{
    access::{Scope, limited},
    error::Error,
    snapshot::CLUSTER,
};
use cretoai_args::text::shell_word;
use cretoai_crds::ApiClient;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{ResourceExt, api::ListParams};
use std::{ffi::OsString, net::Ipv4Addr, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    process::Command,
};

/// The port on which a pod serves the HTTP API.
pub const API_PORT: u16 = 8080;
/// How long the operator may take to publish a new client's token.
const WAIT_SECONDS: u32 = 150;

/// Which cluster, and as whom.
#[derive(clap::Args, Clone, Debug)]
pub struct Connect {
    /// The CretoCluster.
    pub name: String,
    /// A name from spec.api.clients, or by default shipper, auditor or monitor.
    #[arg(long, value_name = "NAME")]
    pub client: String,
    /// The local port. The default is a free one.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub port: u16,
    /// A command to run with CRETO_SERVER, CRETO_TOKEN_FILE and CRETO_CA set. Without one, they are
    /// printed, and the port stays open until Ctrl-C.
    #[arg(last = true)]
    pub command: Vec<OsString>,
}

/// Waits for the Secret of a client in `spec.api.clients`, and for a ready gateway. The operator
/// creates that Secret, with the keys `token`, `url` and `ca.crt`.
pub async fn client_secret(scope: &Scope, args: &Connect) -> Result<Secret, Error> {
    let declared = scope.effective_spec(&args.name).await?.api.and_then(|api| api.clients);
    let names: Vec<String> = declared.into_iter().flatten().map(|client| client.name).collect();
    if !names.contains(&args.client) {
        return Err(Error::Connect(format!(
            "add {:?} to spec.api.clients, which has {names:?}",
            args.client
        )));
    }

    let name = ApiClient::secret_name(&args.name, &args.client);
    for second in 0..WAIT_SECONDS {
        if let Some(secret) = limited("reading the token", scope.api().get_opt(&name)).await?
            && ready_pod(scope, &args.name).await?.is_some()
        {
            return Ok(secret);
        }
        if second == 0 {
            eprintln!("waiting for Secret {name} and a ready gateway");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Err(Error::Connect(format!("no Secret {name} or no ready gateway; see `kubectl creto status`")))
}

/// Returns the name of a ready gateway pod.
pub async fn ready_pod(scope: &Scope, cluster: &str) -> Result<Option<String>, Error> {
    let api = scope.api::<Pod>();
    let selector = format!("app.kubernetes.io/name=cretoai-api,{CLUSTER}={cluster}");
    let pods =
        limited("listing gateways", api.list(&ListParams::default().labels(&selector))).await?;
    let is_ready = |pod: &&Pod| {
        let mut conditions =
            pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        pod.metadata.deletion_timestamp.is_none()
            && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    Ok(pods.iter().find(is_ready).map(ResourceExt::name_any))
}

/// Forwards one connection to a gateway. The pod is chosen anew for each connection, so the local
/// port survives a rollout.
async fn forward(scope: &Scope, cluster: &str, local: TcpStream) -> Result<(), Error> {
    let unready = || Error::Connect(format!("no gateway pod of {cluster} is ready"));
    let pod = ready_pod(scope, cluster).await?.ok_or_else(unready)?;
    forward_to(scope, &pod, API_PORT, local).await
}

/// Forwards one connection to a port of a pod.
pub async fn forward_to(
    scope: &Scope,
    pod: &str,
    port: u16,
    mut local: TcpStream,
) -> Result<(), Error> {
    let api = scope.api::<Pod>();
    let mut forwarder = limited("forwarding a port", api.portforward(pod, &[port])).await?;
    let closed = || Error::Connect(format!("port {port} of pod {pod} was not forwarded"));
    let mut remote = forwarder.take_stream(port).ok_or_else(closed)?;
    // The error is dropped: either side may reset the connection, and the program at the local end
    // reports a failed request itself.
    drop(tokio::io::copy_bidirectional(&mut local, &mut remote).await);
    forwarder.abort();
    Ok(())
}

/// Forwards each connection that `listener` accepts, in a task of its own.
async fn serve(listener: TcpListener, scope: Scope, cluster: String) {
    while let Ok((stream, _)) = listener.accept().await {
        let scope = scope.clone();
        let cluster = cluster.clone();
        tokio::spawn(async move {
            if let Err(error) = forward(&scope, &cluster, stream).await {
                eprintln!("error: {error}");
            }
        });
    }
}

/// Serves until the command ends, or until Ctrl-C.
pub async fn connect(scope: &Scope, args: &Connect) -> Result<(), Error> {
    let data = client_secret(scope, args).await?.data.unwrap_or_default();

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await;
    let listener =
        listener.map_err(|error| Error::Connect(format!("--port {}: {error}", args.port)))?;
    let is_tls = data.get("url").is_some_and(|url| url.0.starts_with(b"https:"));
    let url = format!("{}://{}", if is_tls { "https" } else { "http" }, listener.local_addr()?);

    let mut variables = vec![("CRETO_SERVER", url.clone())];
    let mut files = Vec::new();
    for (variable, key) in [("CRETO_TOKEN_FILE", "token"), ("CRETO_CA", "ca.crt")] {
        let Some(content) = data.get(key).filter(|value| !value.0.is_empty()) else { continue };
        // Only the user can read the file. A drop removes it, so `files` keeps it until return.
        let file = tempfile::NamedTempFile::new().map_err(Error::file(std::env::temp_dir()))?;
        std::fs::write(&file, &content.0).map_err(Error::file(file.path()))?;
        variables.push((variable, file.path().display().to_string()));
        files.push(file);
    }

    tokio::spawn(serve(listener, scope.clone(), args.name.clone()));
    let Some((program, arguments)) = args.command.split_first() else {
        variables.iter().for_each(|(name, value)| println!("export {name}={}", shell_word(value)));
        eprintln!("The explorer is at {url}/ and takes the token in CRETO_TOKEN_FILE.");
        return Ok(tokio::signal::ctrl_c().await?);
    };

    // Ctrl-C ends the command. Listening for it keeps this process alive to remove the files.
    tokio::spawn(tokio::signal::ctrl_c());
    // An inherited CRETO_TOKEN is removed, so that the command uses this client's token file.
    let status = Command::new(program)
        .args(arguments)
        .env_remove("CRETO_TOKEN")
        .envs(variables)
        .status()
        .await;
    let status = status.map_err(Error::file(program))?;
    if !status.success() {
        return Err(Error::Connect(format!("{} failed: {status}", program.display())));
    }
    Ok(())
}
