//! The stores that take JSON Lines over HTTP.

use super::{Figures, Store, events::TOPIC, load, stop};
use crate::{
    bars::{Bench, Release, TIMEOUT},
    compare::start,
    gateway,
    nodes::{COUNT, Nodes, Programs, patiently},
};
use anyhow::Result;
use cretoai_client::{Credentials, Server};
use cretoai_e2e::{api::API_PORT, process::disk_usage};
use hyper::{Request, header::CONTENT_TYPE};
use std::{fs, path::Path};

struct Http {
    server: Server,
    insert: String,
    /// The subject is appended.
    search: &'static str,
}

impl Store for Http {
    async fn send(&self, requests: impl Iterator<Item = String>) -> Result<()> {
        for lines in requests {
            let request = Request::post(&self.insert).header(CONTENT_TYPE, "application/x-ndjson");
            self.server.call(request.body(lines.into())?, TIMEOUT).await?.success()?;
        }
        Ok(())
    }

    async fn search(&self, subject: &str) -> Result<String> {
        let response = self.server.get(&format!("{}{subject}", self.search), TIMEOUT).await?;
        Ok(String::from_utf8_lossy(&response.success()?.body).into())
    }
}

pub(super) async fn creto(bench: &Bench<'_>, release: Release) -> Result<Figures> {
    let node = bench.node(release)?;
    let mut nodes = Nodes::start(Programs::honest(&node), COUNT, &bench.directory).await?;
    let measured = async {
        let token = Some(format!("bench-{:032x}", rand::random::<u128>()));
        let binary = node.with_file_name("cretoai-api");
        let mut gateway = gateway::start(&binary, &nodes, token.as_slice(), None).await?;
        let url = format!("http://{}:{API_PORT}", gateway::ADDRESS);
        let server = Server::new(&url, &Credentials { token, authorities: None })?;
        let insert = format!("/v1/intake/{TOPIC}");
        let loaded = load(bench, &Http { server, insert, search: "/v1/entries?subject=" }).await?;
        gateway.kill().await?;
        nodes.compact().await?;
        let home = nodes.folder_of(0);
        loaded.figures(disk_usage(&home), Some(disk_usage(&home.join("search-index"))))
    };
    let measured = measured.await;
    nodes.end(measured).await
}

/// One server with its defaults, which acknowledges before it syncs.
pub(super) async fn victoria_logs(bench: &Bench<'_>, binary: &Path) -> Result<Figures> {
    const ADDRESS: &str = "127.0.12.1:9428";
    let data = bench.directory.join("victoria-logs");
    fs::create_dir_all(&data)?;
    let flags =
        [format!("-storageDataPath={}", data.display()), format!("-httpListenAddr={ADDRESS}")];
    let server = start(binary, &flags, &data.with_extension("log"))?;
    let store = Http {
        server: Server::new(&format!("http://{ADDRESS}"), &Credentials::default())?,
        insert: "/insert/jsonline?_msg_field=subject".into(),
        search: "/select/logsql/query?query=",
    };
    patiently(|| store.search("ready")).await?;
    let loaded = load(bench, &store).await?;
    stop(server).await?;
    let bytes = disk_usage(&data);
    fs::remove_dir_all(&data)?;
    loaded.figures(bytes, None)
}
