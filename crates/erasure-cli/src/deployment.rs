//! What the commands need from the program that runs them.

use crate::{TIMEOUT, source::ServerArguments};
use anyhow::{Context, Result};
use cretoai_client::{Credentials, Options, Proxies, Server};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_types::{Genesis, PublicKey, Signature, Verifier};

/// A chain, on Kubernetes or on plain hosts.
#[allow(async_fn_in_trait, reason = "the commands run on one thread")]
pub trait Deployment {
    /// Finds the chain's processes as they are now. `validators` are the names known so far.
    async fn components(&self, validators: &[&str]) -> Result<Components>;

    /// Returns the genesis, and the key that the nodes' control ports admit.
    async fn credentials(&self) -> Result<(Genesis, SecretKey)>;

    /// Returns this admin's key.
    async fn admin_key(&self) -> Result<AdminKey>;

    /// Returns the server of the flags, or the default one.
    async fn server(&self, arguments: &ServerArguments) -> Result<Server>;

    /// Starts a backup if nothing else will bring a new order to the bucket soon.
    async fn back_up(&self) -> Result<()> {
        Ok(())
    }

    /// Returns the command that raises the protocol version to 3.
    fn raise_command(&self) -> String;
}

/// A process, and where it listens.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The name in messages.
    pub name: String,
    /// `HOST:PORT`.
    pub address: String,
}

impl Endpoint {
    /// Sends a GET request to its plain HTTP port.
    pub(crate) async fn get(&self, path: &str) -> Result<cretoai_client::Answer> {
        let server = Server::new(&format!("http://{}", self.address), &Credentials::default())?;
        Ok(server.get(path, TIMEOUT).await?)
    }
}

/// The processes that hold or pass on content.
#[derive(Clone, Debug, Default)]
pub struct Components {
    /// The control ports of the nodes.
    pub nodes: Vec<Endpoint>,
    /// The status ports of the history readers. `None` means that it is unknown whether any runs.
    pub readers: Option<Vec<Endpoint>>,
    /// The status ports of the archivers.
    pub archivers: Vec<Endpoint>,
    /// Whether the chain has a bucket. With `None`, the nodes are asked.
    pub has_bucket: Option<bool>,
    /// The last sequence of a verified backup, if one is known.
    pub backed_up: u64,
    /// What to do if the bucket lacks an order.
    pub backup_advice: String,
}

/// The key with which an admin signs.
pub enum AdminKey {
    /// A key in this process.
    Local(SecretKey),
    /// An endpoint that receives a message by POST and responds with its signature.
    Remote {
        /// The URL.
        url: String,
        /// Its token and CA.
        credentials: Credentials,
        /// The key that verifies its signatures.
        key: PublicKey,
    },
}

impl AdminKey {
    /// Returns the key that verifies its signatures.
    #[must_use]
    pub fn public_key(&self) -> &PublicKey {
        match self {
            Self::Local(key) => key.public_key(),
            Self::Remote { key, .. } => key,
        }
    }

    /// Signs a message.
    ///
    /// # Errors
    /// A remote signer fails, or returns an invalid signature.
    pub async fn sign(&self, message: &[u8]) -> Result<Signature> {
        let (url, credentials, key) = match self {
            Self::Local(key) => return Ok(key.sign(message)),
            Self::Remote { url, credentials, key } => (url, credentials, key),
        };
        let (base, path) =
            url.match_indices('/').nth(2).map_or((&**url, "/"), |(at, _)| url.split_at(at));
        let options = Options::new(credentials.clone()).proxies(Proxies::from_env());
        let response = Server::with_options(base, &options)?
            .post(path, message.to_vec(), 64 << 10, TIMEOUT)
            .await;
        let response = response
            .with_context(|| format!("run this command where it can reach the signer {url}"))?;
        Signature::from_slice(&response.body)
            .filter(|signature| MlDsa87.verify(key, message, signature))
            .with_context(|| {
                format!("the signer {url} returned {} and no valid signature", response.status)
            })
    }
}
