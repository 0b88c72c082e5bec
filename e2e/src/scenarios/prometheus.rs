//! A real Prometheus beside the cluster, with the chart's rules and a real Alertmanager.
//!
//! Time in the rules passes `HASTE` times as fast: every duration in them, and the time between
//! scrapes, is that much shorter. The durations as they are have their tests in the chart's folder
//! `monitoring/tests`.

use super::{Skipped, alertmanager::Alertmanager, daemon::Daemon};
use crate::{
    api::{Client, METRICS_PORT},
    k8s::{Cluster, pod_ip},
    settings::Settings,
};
use anyhow::{Context, Result, ensure};
use cretoai_client::encoded;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

/// Where the operator's metrics are.
const OPERATOR_PORT: u16 = 8080;
/// Two seconds stand for a minute.
const HASTE: u32 = 30;

/// A Prometheus for this run only.
pub struct Prometheus {
    daemon: Daemon,
    folder: PathBuf,
    /// The place where its alerts arrive.
    pub alertmanager: Alertmanager,
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // Nobody needs its files after the run.
        if std::fs::remove_dir_all(&self.folder).is_err() {}
    }
}

impl Prometheus {
    /// Starts a Prometheus named after `run`, which scrapes the operator's pods.
    ///
    /// # Errors
    /// A program is not there, or does not get ready.
    pub async fn start(settings: &Settings, run: &str, operator: &[Pod]) -> Result<Self> {
        for program in [&settings.prometheus, &settings.alertmanager] {
            if !program.exists() {
                let why = "is not there: make tools unpacks Debian's packages of Prometheus";
                return Err(Skipped(format!("{} {why}", program.display())).into());
            }
        }
        let folder = std::env::temp_dir().join(format!("{run}-prometheus"));
        std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
        let operator: Vec<Value> =
            operator.iter().map(|pod| target(pod, OPERATOR_PORT, None)).collect::<Result<_>>()?;
        std::fs::write(folder.join("operator-targets.json"), Value::from(operator).to_string())?;
        hasten(&settings.charts.join("creto-operator/monitoring/rules"), &folder)?;
        let alertmanager = Alertmanager::start(settings, &folder).await?;
        let file = folder.join("prometheus.json");
        std::fs::write(&file, configuration(&folder, alertmanager.address()).to_string())
            .with_context(|| format!("writing {}", file.display()))?;
        let log = folder.join("prometheus.log");
        let daemon = Daemon::start(&settings.prometheus, &log, |address| {
            vec![
                format!("--config.file={}", file.display()),
                format!("--storage.tsdb.path={}", folder.join("data").display()),
                format!("--web.listen-address={address}"),
            ]
        })
        .await?;
        Ok(Self { daemon, folder, alertmanager })
    }

    /// Scrapes the nodes of `cluster`, too.
    ///
    /// # Errors
    /// The API server does not answer, or the disk takes nothing.
    pub async fn watch(&self, cluster: &Cluster) -> Result<()> {
        let pods = cluster.pods().await?;
        let targets: Vec<Value> = pods
            .iter()
            .map(|pod| target(pod, METRICS_PORT, Some(cluster)))
            .collect::<Result<_>>()?;
        // Renamed into place, so that no half file is read.
        let file = self.folder.join(format!("{}-targets.json", cluster.name));
        let new = self.folder.join("new");
        std::fs::write(&new, Value::from(targets).to_string())
            .and_then(|()| std::fs::rename(&new, &file))
            .with_context(|| format!("writing {}", file.display()))
    }

    async fn get(&self, path: &str) -> Result<Value> {
        let answer = Client::new(self.daemon.address).get(path).await?;
        ensure!(
            answer.status.is_success(),
            "Prometheus answered {} to {path}: {}",
            answer.status,
            answer.message()
        );
        serde_json::from_slice(&answer.body).context("Prometheus' answer is no JSON")
    }

    /// How many samples a query gives now that are numbers.
    ///
    /// # Errors
    /// Prometheus does not answer.
    pub async fn samples(&self, query: &str) -> Result<usize> {
        let answer = self.get(&format!("/api/v1/query?query={}", encoded(query))).await?;
        let samples = answer.pointer("/data/result").and_then(Value::as_array);
        let value = |sample: &Value| sample.pointer("/value/1")?.as_str()?.parse::<f64>().ok();
        Ok(samples.into_iter().flatten().filter_map(value).filter(|value| !value.is_nan()).count())
    }
}

/// Writes the rules in `from` into `folder`, with shorter durations.
fn hasten(from: &Path, folder: &Path) -> Result<()> {
    let files = std::fs::read_dir(from).with_context(|| format!("reading {}", from.display()))?;
    for file in files {
        let file = file?;
        let text = std::fs::read_to_string(file.path())
            .with_context(|| format!("reading {}", file.path().display()))?;
        let name = format!("rules-{}", file.file_name().display());
        std::fs::write(folder.join(name), hastened(&text))?;
    }
    Ok(())
}

/// The text with every duration, such as 5m, divided by `HASTE`.
pub fn hastened(rules: &str) -> String {
    let is_letter = |character: char| character.is_ascii_alphanumeric();
    let parts = rules.split_inclusive(|character| !is_letter(character));
    parts
        .map(|part| {
            let word = part.trim_end_matches(|character| !is_letter(character));
            match milliseconds(word) {
                Some(long) => part.replace(word, &format!("{}ms", long / HASTE)),
                None => part.to_owned(),
            }
        })
        .collect()
}

/// The length of a duration with one unit, as rules have them.
fn milliseconds(word: &str) -> Option<u32> {
    let units = [("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let length =
        |(unit, long): (&str, u32)| word.strip_suffix(unit)?.parse::<u32>().ok()?.checked_mul(long);
    units.into_iter().find_map(length)
}

/// The configuration. JSON is YAML. Debian's build lacks the discovery of Kubernetes, so a file names
/// the targets.
fn configuration(folder: &Path, alertmanager: SocketAddr) -> Value {
    let files = |pattern: &str| json!([folder.join(pattern).display().to_string()]);
    json!({
        "global": { "scrape_interval": "1s" },
        "rule_files": files("rules-*.yaml"),
        "scrape_configs": [{
            "job_name": "creto",
            "file_sd_configs": [{ "files": files("*-targets.json") }],
        }],
        "alerting": {
            "alertmanagers": [{ "static_configs": [{ "targets": [alertmanager.to_string()] }] }],
        },
    })
}

/// A target, with the labels that the chart's ServiceMonitors give it.
fn target(pod: &Pod, port: u16, cluster: Option<&Cluster>) -> Result<Value> {
    let name = pod.name_any();
    let address = pod_ip(pod).with_context(|| format!("pod {name} has no address"))?;
    let mut labels = json!({ "namespace": pod.namespace().unwrap_or_default(), "pod": name });
    if let Some(cluster) = cluster {
        labels["creto"] = cluster.name.clone().into();
    }
    Ok(json!({ "targets": [SocketAddr::new(address, port).to_string()], "labels": labels }))
}
