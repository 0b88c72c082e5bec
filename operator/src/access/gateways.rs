//! What the gateway's pods have loaded, and the conditions that follow from it.

use super::Finding;
use crate::{
    cluster::validate::Cluster,
    names::{METRICS_PORT, label_selector},
    nodes::ANSWER_LIMIT,
    resources::gateway_managed_selector,
};
use anyhow::{Result, ensure};
use cretoai_client::{Credentials, Server};
use cretoai_control::gateway::{CONFIG_PATH, LoadedConfig};
use futures::future::join_all;
use k8s_openapi::{api::core::v1::Pod, jiff::Timestamp};
use kube::{Api, Client, ResourceExt, api::ListParams};
use std::net::SocketAddr;

/// A certificate is about to expire in its last 14 days, or the last fifth of a shorter life.
const EXPIRY_WARNING_SECONDS: u64 = 14 * 86_400;
const OUTDATED: &str = "that needs a gateway image of 0.3.0 or later";

/// The reports of the running gateways, including terminating ones.
#[derive(Debug, Default)]
pub(super) struct Gateways {
    reports: Vec<LoadedConfig>,
    /// Why the reports are incomplete.
    missing: Option<String>,
}

async fn report(ip: &str) -> Result<LoadedConfig> {
    let address = format!("http://{}", SocketAddr::new(ip.parse()?, METRICS_PORT));
    let response =
        Server::new(&address, &Credentials::default())?.get_json(CONFIG_PATH, ANSWER_LIMIT).await?;
    ensure!(response.status != 404, OUTDATED);
    Ok(response.json()?)
}

impl Gateways {
    pub(super) async fn observe(client: &Client, cluster: &Cluster) -> Self {
        let mut found = Self::default();
        if !cluster.spec.api.iter().any(|api| api.authenticates() || api.tls.is_some()) {
            return found;
        }
        let api: Api<Pod> = Api::namespaced(client.clone(), &cluster.names.namespace);
        let selector = label_selector(&gateway_managed_selector(&cluster.names));
        let pods = match api.list(&ListParams::default().labels(&selector)).await {
            Ok(pods) => pods.items,
            Err(error) => return Self { missing: Some(format!("listing pods: {error}")), ..found },
        };
        let requests = pods.iter().filter_map(|pod| {
            let status = pod.status.as_ref()?;
            let container =
                status.container_statuses.iter().flatten().find(|it| it.name == "api")?;
            let ip = container.state.as_ref()?.running.as_ref().and(status.pod_ip.as_ref())?;
            Some(async move { (pod.name_any(), report(ip).await) })
        });
        for (pod, report) in join_all(requests.collect::<Vec<_>>()).await {
            match report {
                Ok(report) => found.reports.push(report),
                Err(_) if found.is_outdated() => {}
                Err(error) => {
                    found.missing = Some(format!("{pod} does not report its files: {error}"))
                }
            }
        }
        found
    }

    fn unknown(&self) -> Option<Finding> {
        let none = self.reports.is_empty().then(|| "no gateway pod runs".to_owned());
        Some(("Unknown", "NotReported", self.missing.clone().or(none)?))
    }

    /// Whether gateways run, and all of them report.
    pub(super) fn is_reported(&self) -> bool {
        self.unknown().is_none()
    }

    /// Whether a gateway is known to be older than 0.3.
    pub(super) fn is_outdated(&self) -> bool {
        self.missing.as_ref().is_some_and(|why| why.ends_with(OUTDATED))
    }

    /// Whether every gateway has the tokens file with this hash in force.
    pub(super) fn have_loaded(&self, hash: &String) -> bool {
        self.unknown().is_none() && self.reports.iter().all(|it| it.tokens.contains(hash))
    }

    /// The condition CredentialsApplied, for the files with these `hashes` from `secrets`.
    pub(super) fn credentials(&self, secrets: &str, hashes: &[String]) -> Finding {
        if let Some(error) = self.reports.iter().find_map(|it| it.tokens_error.as_ref()) {
            let why = format!(
                "the gateway rejects {secrets} and still admits the earlier callers; correct it: \
                 {error}"
            );
            return ("False", "TokensRejected", why);
        }
        if self.reports.iter().any(|report| report.tokens != hashes) {
            let why = format!("not every gateway has loaded {secrets} yet; that takes two minutes");
            return ("False", "Propagating", why);
        }
        self.unknown().unwrap_or(("True", "Applied", format!("every gateway has loaded {secrets}")))
    }

    /// The condition CertificateValid.
    pub(super) fn certificate(&self, secret: &str, now: Timestamp) -> Finding {
        let now = now.as_second().unsigned_abs();
        let subject = format!("the certificate in Secret {secret}");
        let served = self.reports.iter().filter_map(|it| it.certificate).min_by_key(|it| it.1);
        let Some((from, until)) = served else {
            return self.unknown().unwrap_or((
                "Unknown",
                "NotReported",
                "no gateway serves TLS yet".into(),
            ));
        };
        let end = Timestamp::from_second(until.cast_signed()).unwrap_or(Timestamp::MAX);
        if now > until {
            ("False", "CertificateExpired", format!("{subject} expired at {end}; renew it"))
        } else if let Some(error) = self.reports.iter().find_map(|it| it.certificate_error.as_ref())
        {
            let why = format!("replace {subject}: {error}; the earlier one is served until {end}");
            ("False", "CertificateRejected", why)
        } else if now < from {
            ("False", "CertificateNotYetValid", format!("{subject} is not valid yet; replace it"))
        } else if until - now < EXPIRY_WARNING_SECONDS.min((until - from) / 5) {
            ("False", "CertificateExpiring", format!("{subject} expires at {end}; renew it"))
        } else {
            self.unknown().unwrap_or(("True", "Valid", format!("{subject} is valid until {end}")))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn two(report: LoadedConfig) -> Gateways {
        Gateways { reports: vec![report; 2], missing: None }
    }

    #[test]
    fn credentials_are_applied_only_once_every_gateway_says_so() {
        let hashes = ["new".to_owned()];
        let mut gateways = two(LoadedConfig { tokens: hashes.to_vec(), ..LoadedConfig::default() });
        let state = |it: &Gateways| (it.credentials("it", &hashes).1, it.have_loaded(&hashes[0]));
        assert_eq!(state(&gateways), ("Applied", true));
        gateways.missing = Some("a third one is silent".into());
        assert_eq!(state(&gateways), ("NotReported", false));
        (gateways.missing, gateways.reports[1].tokens) = (None, vec!["old".into()]);
        assert_eq!(state(&gateways), ("Propagating", false));
        gateways.reports[1].tokens_error = Some("line 3".into());
        assert_eq!(state(&gateways), ("TokensRejected", false));
        assert_eq!(state(&Gateways::default()), ("NotReported", false));
    }

    #[test]
    fn certificate_warns_before_it_expires_in_proportion_to_its_life() {
        for (life, day, reason) in [
            (90, 75, "Valid"),
            (90, 77, "CertificateExpiring"),
            (90, 91, "CertificateExpired"),
            (6, 4, "Valid"),
            (6, 5, "CertificateExpiring"),
        ] {
            let report =
                LoadedConfig { certificate: Some((0, life * 86_400)), ..LoadedConfig::default() };
            let now = Timestamp::from_second(day * 86_400).unwrap();
            assert_eq!(two(report).certificate("tls", now).1, reason, "day {day} of {life}");
        }
    }
}
