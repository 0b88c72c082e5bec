//! Connects to the API server by the same flags and files as kubectl.
//!
//! [`Access`] holds the flags. Connecting yields a [`Scope`], the client and namespace that the
//! commands work with. [`limited`] gives a request its timeout.

use crate::{error::Error, proxy};
use cretoai_args::text::{shell_path, shell_word};
use cretoai_crds::{CretoCluster, CretoClusterSpec, safeguards::resolve};
use http::{Request, Uri, header};
use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, Client, Config, ResourceExt,
    api::ListParams,
    client::Body,
    config::{KubeConfigOptions, Kubeconfig},
    core::NamespaceResourceScope,
};
use std::{path::PathBuf, time::Duration};

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the API server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags that mean what they mean to kubectl.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct Access {
    /// File with clusters, users and contexts.
    #[arg(long, global = true, value_name = "FILE", help_heading = "Options of kubectl")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of that file.
    #[arg(long, global = true, value_name = "NAME", help_heading = "Options of kubectl")]
    pub context: Option<String>,
    /// Namespace of the CretoCluster.
    #[arg(long, short, global = true, value_name = "NAME", help_heading = "Options of kubectl")]
    pub namespace: Option<String>,
    /// User or ServiceAccount to impersonate.
    #[arg(long = "as", global = true, value_name = "USER", help_heading = "Options of kubectl")]
    pub as_user: Option<String>,
    /// Group to impersonate, together with --as. It can be repeated.
    #[arg(long, global = true, value_name = "GROUP", help_heading = "Options of kubectl")]
    pub as_group: Vec<String>,
}

impl Access {
    /// Returns the kubectl flags that select the same API server and user.
    fn connection_flags(&self) -> String {
        let mut flags = String::new();
        if let Some(context) = &self.context {
            flags += &format!(" --context {}", shell_word(context));
        }
        if let Some(file) = &self.kubeconfig {
            flags += &format!(" --kubeconfig {}", shell_path(file));
        }
        let user = self.as_user.iter().map(|user| ("as", user));
        for (flag, name) in user.chain(self.as_group.iter().map(|group| ("as-group", group))) {
            flags += &format!(" --{flag} {}", shell_word(name));
        }
        flags
    }

    /// Returns the `proxy-url` of the selected cluster in the kubeconfig.
    fn proxy_url(&self) -> Option<String> {
        let file = self.kubeconfig.as_ref().map_or_else(Kubeconfig::read, Kubeconfig::read_from);
        let file = file.ok()?;
        let name = self.context.clone().or(file.current_context)?;
        let context = file.contexts.into_iter().find(|entry| entry.name == name)?.context?;
        file.clusters.into_iter().find(|entry| entry.name == context.cluster)?.cluster?.proxy_url
    }

    /// Builds a client, and determines the namespace.
    pub async fn connect(&self) -> Result<Scope, Error> {
        let access_error = |error: &dyn std::fmt::Display| Error::Access(error.to_string());
        let options =
            KubeConfigOptions { context: self.context.clone(), ..KubeConfigOptions::default() };
        let mut config = match &self.kubeconfig {
            Some(path) => {
                let file = Kubeconfig::read_from(path).map_err(|error| access_error(&error))?;
                Config::from_custom_kubeconfig(file, &options)
                    .await
                    .map_err(|error| access_error(&error))?
            }
            None if self.context.is_some() => {
                Config::from_kubeconfig(&options).await.map_err(|error| access_error(&error))?
            }
            None => Config::infer().await.map_err(|error| access_error(&error))?,
        };

        if let Some(user) = &self.as_user {
            config.auth_info.impersonate = Some(user.clone());
        }
        if !self.as_group.is_empty() {
            if config.auth_info.impersonate.is_none() {
                return Err(Error::GroupWithoutUser);
            }
            config.auth_info.impersonate_groups = Some(self.as_group.clone());
        }

        // This overrides the proxy that kube has chosen, because kube applies NO_PROXY in another
        // way than kubectl.
        let proxy = proxy::select(&config.cluster_url, self.proxy_url(), proxy::variable);
        // The URL may hold a password, so the message does not repeat it.
        let invalid =
            |_| access_error(&"the proxy in HTTPS_PROXY, HTTP_PROXY or proxy-url is not a URL");
        config.proxy_url = proxy.map(|proxy| proxy.parse::<Uri>()).transpose().map_err(invalid)?;

        config.connect_timeout = Some(CONNECT_TIMEOUT);
        // kube would retry an eviction that the PodDisruptionBudget forbids, until the request
        // times out. The command has to see that response instead.
        config.default_retry = false;

        let namespace = self.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let client = Client::try_from(config).map_err(|error| access_error(&error))?;
        Ok(Scope { client, access: self.clone(), namespace })
    }
}

/// A client of the API server, and the namespace in which a command works.
#[derive(Clone)]
pub struct Scope {
    /// The API server.
    pub client: Client,
    /// The namespace.
    pub namespace: String,
    access: Access,
}

impl Scope {
    /// Returns the kubectl flags that select the same API server and user.
    pub fn connection_flags(&self) -> String {
        self.access.connection_flags()
    }

    /// Returns the kubectl flags that select the same API server, user and namespace.
    pub fn flags(&self) -> String {
        format!(" -n {}{}", self.namespace, self.connection_flags())
    }

    /// Returns a scope with the same client and another namespace.
    pub fn within(&self, namespace: &str) -> Self {
        Self { namespace: namespace.into(), ..self.clone() }
    }

    /// Returns a scope in `namespace`, unless the user has named another one with `-n`.
    pub fn or_within(&self, namespace: &str) -> Self {
        self.within(self.access.namespace.as_deref().unwrap_or(namespace))
    }

    /// Returns an API of the namespace.
    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns the spec of the CretoCluster `name` as it is in effect, with its defaults. In that
    /// form `None` means off, while in a resource it means the default, so never store the result.
    pub async fn effective_spec(&self, name: &str) -> Result<CretoClusterSpec, Error> {
        Ok(resolve(&self.cluster(name).await?).effective)
    }

    /// Reads the CretoCluster `name`, or fails with the names of those that exist.
    ///
    /// Its spec is replaced by the portable one. The operator keeps some settings in force that the
    /// spec leaves out, and records them only in the status. The portable spec states those too, so
    /// it means the same when it is copied into another resource.
    pub async fn cluster(&self, name: &str) -> Result<CretoCluster, Error> {
        let api = self.api::<CretoCluster>();
        let what = format!("reading CretoCluster {name}");
        if let Some(mut cluster) = limited(&what, api.get_opt(name)).await? {
            cluster.spec = resolve(&cluster).portable;
            return Ok(cluster);
        }

        let all = clusters(api.list_metadata(&ListParams::default())).await?;
        let names: Vec<String> = all.items.iter().map(ResourceExt::name_any).collect();
        let there = match names.as_slice() {
            [] => "there is none at all: name another namespace with -n, or see all with \
                   `kubectl creto status -A`"
                .to_owned(),
            names => format!("there are: {}", names.join(", ")),
        };
        Err(Error::NoCluster { name: name.into(), namespace: self.namespace.clone(), there })
    }

    /// Returns the API server's time. A wrong clock of this machine would make every age wrong.
    pub async fn now(&self) -> Result<Timestamp, Error> {
        let what = "asking for the version of Kubernetes";
        let request =
            Request::get("/version").body(Body::from(Vec::new())).map_err(kube::Error::HttpError);
        let request = request.map_err(Error::api(what))?;
        let response = limited(what, self.client.send(request)).await?;

        // Only the response's Date header matters. Without one, the local clock has to do.
        let date = response.headers().get(header::DATE).and_then(|date| date.to_str().ok());
        let parse = |date| k8s_openapi::jiff::fmt::rfc2822::parse(date).ok();
        Ok(date.and_then(parse).map_or_else(Timestamp::now, |date| date.timestamp()))
    }
}

/// Awaits a list of CretoClusters. A 404 can only mean that the CRD is not installed.
pub async fn clusters<T>(
    request: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Error> {
    match limited("listing CretoClusters", request).await {
        Err(Error::Api { source, .. }) if is_not_found(&source) => Err(Error::NoDefinitions),
        response => response,
    }
}

fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_not_found())
}

/// Awaits a request to the API server with a timeout. `what` names the request in errors.
pub async fn limited<T>(
    what: &str,
    request: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Error> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(response) => response.map_err(Error::api(what)),
        Err(_) => Err(Error::Timeout { what: what.into(), seconds: REQUEST_TIMEOUT.as_secs() }),
    }
}
