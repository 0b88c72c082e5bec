//! An API server with etcd and the controller of StatefulSets, and nothing else of Kubernetes.

use crate::k8s::{program, until};
use anyhow::{Context, Result};
use hyper::Request;
use kube::{
    Client,
    config::{KubeConfigOptions, Kubeconfig},
};
use serde_json::json;
use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::process::{Child, Command};

/// The address of the API server. `scripts/long/fleet` makes a network in which it is local.
const ADDRESS: &str = "10.77.0.1";
const STARTS: Duration = Duration::from_secs(90);

/// The programs, which end with this value.
pub struct Kubernetes {
    programs: PathBuf,
    folder: PathBuf,
    running: Vec<Child>,
}

impl Kubernetes {
    /// Starts them. Their state and what they print is in `folder`.
    ///
    /// # Errors
    /// One of them does not start.
    pub async fn start(programs: &Path, folder: &Path) -> Result<(Self, Client)> {
        let (programs, folder) = (programs.to_path_buf(), std::path::absolute(folder)?);
        let mut this = Self { programs, folder, running: Vec::new() };
        let (key, token) = (this.file("tokens.key"), hex::encode(rand::random::<[u8; 16]>()));
        let curve = ["ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", &key];
        program(Command::new("openssl").args(curve)).await?;
        std::fs::write(this.file("users.csv"), format!("{token},admin,admin,system:masters\n"))?;
        std::fs::write(this.kubeconfig(), kubeconfig(&token).to_string())?;

        let data = this.file("etcd");
        this.run("etcd", &["--data-dir", &data, "--unsafe-no-fsync", "--log-level", "warn"])?;
        let (users, certificates) = (this.file("users.csv"), this.file("certificates"));
        let arguments = [
            "--etcd-servers=http://127.0.0.1:2379",
            &format!("--advertise-address={ADDRESS}"),
            &format!("--cert-dir={certificates}"),
            &format!("--token-auth-file={users}"),
            "--service-cluster-ip-range=10.96.0.0/16",
            "--service-account-issuer=https://kubernetes.default.svc",
            &format!("--service-account-key-file={key}"),
            &format!("--service-account-signing-key-file={key}"),
            // No controller makes the default account of a namespace.
            "--disable-admission-plugins=ServiceAccount",
        ];
        this.run("kube-apiserver", &arguments)?;
        let config = Kubeconfig::read_from(this.kubeconfig())?;
        let config =
            kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await?;
        let client = Client::try_from(config)?;
        until(STARTS, "the API server", || async {
            Ok(get(&client, "/readyz").await.map_err(|error| format!("{error:#}")))
        })
        .await?;
        let (config, certificates) = (this.kubeconfig(), this.file("certificates"));
        let arguments = [
            "--controllers=statefulset-controller",
            "--leader-elect=false",
            &format!("--kubeconfig={}", config.display()),
            &format!("--cert-dir={certificates}"),
            "--concurrent-statefulset-syncs=16",
            "--kube-api-qps=1000",
            "--kube-api-burst=2000",
        ];
        this.run("kube-controller-manager", &arguments)?;
        Ok((this, client))
    }

    fn file(&self, name: &str) -> String {
        self.folder.join(name).to_string_lossy().into_owned()
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.folder.join("kubeconfig")
    }

    fn run(&mut self, name: &str, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(self.programs.join(name));
        self.running.push(begin(command.args(arguments), &self.folder, name)?);
        Ok(())
    }

    /// kubectl as its administrator.
    ///
    /// # Errors
    /// It fails.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(self.programs.join("kubectl"));
        program(command.env("KUBECONFIG", self.kubeconfig()).args(arguments)).await
    }
}

/// Starts a program that ends with the returned value. It prints into `folder`.
///
/// # Errors
/// There is no such program.
pub fn begin(command: &mut Command, folder: &Path, name: &str) -> Result<Child> {
    let log = File::create(folder.join(format!("{name}.log")))?;
    command
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("starting {name}"))
}

/// The API server's answer at a path.
///
/// # Errors
/// There is none.
pub async fn get(client: &Client, path: &str) -> Result<String> {
    Ok(client.request_text(Request::get(path).body(Vec::new())?).await?)
}

/// Programs read YAML, of which JSON is a part.
fn kubeconfig(token: &str) -> serde_json::Value {
    let server = format!("https://{ADDRESS}:6443");
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{
            "name": "fleet",
            "cluster": { "server": server, "insecure-skip-tls-verify": true },
        }],
        "users": [{ "name": "admin", "user": { "token": token } }],
        "contexts": [{ "name": "fleet", "context": { "cluster": "fleet", "user": "admin" } }],
        "current-context": "fleet",
    })
}
