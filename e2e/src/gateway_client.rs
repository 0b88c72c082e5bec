//! A client of a cluster's gateway, with the URL, token and CA from its Secret.

use crate::k8s::Cluster;
use anyhow::{Context, Result, ensure};
use cretoai_client::{Answer, Credentials, Options, Server};
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// How long a request may take.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// TCP needs time to retransmit a lost SYN. The client's default of 1 s is meant for failover, and
/// ends just before the first retransmission.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The content of a client's Secret. Each request opens a new connection, so that the Service
/// spreads them over the gateway's pods.
#[derive(Clone, PartialEq)]
pub struct GatewayClient {
    pub url: String,
    pub token: String,
    pub ca: String,
}

impl GatewayClient {
    /// Reads the Secret of the client `name`.
    pub async fn of(cluster: &Cluster, name: &str) -> Result<Self> {
        let name = format!("{}-client-{name}", cluster.name);
        let data = cluster.api::<Secret>().get(&name).await?.data.unwrap_or_default();
        let text = |key: &str| {
            let value = data.get(key).with_context(|| format!("Secret {name} has no {key}"))?;
            anyhow::Ok(String::from_utf8_lossy(&value.0).into_owned())
        };

        // Only pods have the search domain.
        let url = text("url")?.replace(".svc:", ".svc.cluster.local:");
        Ok(Self { url, token: text("token")?, ca: text("ca.crt")? })
    }

    /// The gateway, called with this client's token.
    pub fn server(&self) -> Result<Server> {
        self.server_with(Some(self.token.clone()))
    }

    /// The gateway, called with another token or with none.
    pub fn server_with(&self, token: Option<String>) -> Result<Server> {
        let credentials = Credentials { token, authorities: Some(self.ca.clone().into()) };
        let options = Options::new(credentials).connect_timeout(CONNECT_TIMEOUT);
        Ok(Server::with_options(&self.url, &options)?)
    }

    /// Sends one event to the intake, and returns the response, whatever its status.
    pub async fn send(&self, topic: &str, event: &str) -> Result<Answer> {
        let path = format!("/v1/intake/{topic}?ids=true");
        let body = event.as_bytes().to_vec();
        Ok(self.server()?.post(&path, body, 1 << 20, REQUEST_TIMEOUT).await?)
    }

    /// Stores one event, and returns the id of its entry.
    pub async fn write(&self, topic: &str, event: &str) -> Result<String> {
        #[derive(Deserialize)]
        struct Acknowledgement {
            ids: [String; 1],
        }

        let Acknowledgement { ids: [id] } = self.send(topic, event).await?.json()?;
        Ok(id)
    }

    /// Returns all entries of a topic. An incomplete search is an error.
    pub async fn entries(&self, topic: &str) -> Result<Vec<Value>> {
        #[derive(Deserialize)]
        struct Page {
            entries: Vec<Value>,
            complete: bool,
            next: Option<String>,
        }

        let mut entries = Vec::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/v1/entries?topic={topic}&limit=1000{cursor}");
            let page: Page = self.server()?.get(&path, REQUEST_TIMEOUT).await?.json()?;
            ensure!(page.complete, "the search of {topic} is not complete");
            entries.extend(page.entries);

            let Some(next) = page.next else { return Ok(entries) };
            cursor = format!("&cursor={next}");
        }
    }
}
