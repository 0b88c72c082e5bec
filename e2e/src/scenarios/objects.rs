//! Objects of APIs that are not Kubernetes' own: the operator makes what the spec asks for, and
//! takes it away.

use super::lab::Lab;
use crate::k8s::{Cluster, raw, until};
use anyhow::{Context, Result, ensure};
use hyper::Method;
use k8s_openapi::api::core::v1::Secret;
use kube::{Client, api::PostParams};
use serde_json::json;
use std::time::Duration;

const JSON: &str = "application/json";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// How long the operator may take. Before a route is made, the pods of the gateway are replaced.
const LIMIT: Duration = Duration::from_secs(60);

/// An API that a Kubernetes cluster may lack.
struct Optional {
    group: &'static str,
    /// Each kind with its plural.
    kinds: &'static [(&'static str, &'static str)],
    /// The end of the names that the operator gives.
    suffix: &'static str,
}

const MONITORING: Optional = Optional {
    group: "monitoring.coreos.com",
    kinds: &[("ServiceMonitor", "servicemonitors"), ("PrometheusRule", "prometheusrules")],
    suffix: "nodes",
};
const ROUTES: Optional = Optional {
    group: "gateway.networking.k8s.io",
    kinds: &[("HTTPRoute", "httproutes")],
    suffix: "api",
};

/// Switches `spec.monitoring` on and off again.
pub async fn switched(lab: &Lab) -> Result<()> {
    let (cluster, client) = (&lab.cluster, &lab.client);
    let ask = |on: bool| async move {
        let monitoring = json!({ "serviceMonitor": on, "prometheusRule": on });
        cluster.change(&json!({ "monitoring": monitoring })).await
    };
    if !MONITORING.is_there(client).await? {
        ask(true).await?;
        until(LIMIT, "Monitored to name the missing API", || async {
            let told = cluster.condition("Monitored", "False", LIMIT).await?;
            Ok(if told.contains("install the Prometheus Operator") { Ok(()) } else { Err(told) })
        })
        .await?;
    }
    let scene = async {
        ask(true).await?;
        cluster.condition("Monitored", "True", LIMIT).await?;
        MONITORING.made(client, cluster, true).await?;
        ask(false).await?;
        MONITORING.made(client, cluster, false).await
    };
    MONITORING.during(client, scene).await
}

/// Asks for a route to the gateway, which is on, and takes the wish back.
pub async fn routed(lab: &Lab) -> Result<()> {
    let (cluster, client) = (&lab.cluster, &lab.client);
    // A gateway with this Secret serves nobody.
    let secret =
        json!({ "metadata": { "name": "no-tokens" }, "stringData": { "tokens.toml": "" } });
    let secret: Secret = serde_json::from_value(secret)?;
    let secrets = cluster.api::<Secret>();
    secrets.create(&PostParams::default(), &secret).await.context("creating Secret no-tokens")?;
    let route = json!({ "parentRefs": [{ "name": "public" }] });
    let on = json!({
        "anonymous": false, "tokens": { "secretName": "no-tokens" }, "service": { "route": route },
    });
    let off = json!({ "anonymous": true, "tokens": null, "clients": [], "service": null });
    let scene = async {
        cluster.change(&json!({ "api": on })).await?;
        ROUTES.made(client, cluster, true).await?;
        cluster.change(&json!({ "api": off })).await?;
        ROUTES.made(client, cluster, false).await
    };
    ROUTES.during(client, scene).await
}

async fn exists(client: &Client, path: &str) -> Result<bool> {
    let (status, text) = raw(client, Method::GET, path, JSON, &json!({})).await?;
    ensure!(status == 200 || status == 404, "GET {path}: {status} {text}");
    Ok(status == 200)
}

impl Optional {
    fn path(&self) -> String {
        format!("/apis/{}/v1", self.group)
    }

    async fn is_there(&self, client: &Client) -> Result<bool> {
        exists(client, &self.path()).await
    }

    /// Waits until the operator made all objects of the API for a cluster, or removed them.
    async fn made(&self, client: &Client, cluster: &Cluster, made: bool) -> Result<()> {
        let folder = format!("{}/namespaces/{}", self.path(), cluster.namespace);
        for (kind, plural) in self.kinds {
            let path = format!("{folder}/{plural}/{}-{}", cluster.name, self.suffix);
            let what = format!("{kind} to be {}", if made { "made" } else { "removed" });
            until(LIMIT, &what, || async {
                let found = exists(client, &path).await?;
                Ok(if found == made { Ok(()) } else { Err(format!("there: {found}")) })
            })
            .await?;
        }
        Ok(())
    }

    /// Plays a scene that needs the API. A Kubernetes cluster that lacks the API has it for that
    /// long, with definitions that take everything: the operator's tests show the objects' form.
    async fn during(&self, client: &Client, scene: impl Future<Output = Result<()>>) -> Result<()> {
        if self.is_there(client).await? {
            return scene.await;
        }
        let result = async {
            self.define(client).await?;
            scene.await
        };
        let result = result.await;
        for (_, plural) in self.kinds {
            let path = format!("{DEFINITIONS}/{plural}.{}", self.group);
            let (status, message) = raw(client, Method::DELETE, &path, JSON, &json!({})).await?;
            ensure!(status < 300 || status == 404, "deleting {path}: {status} {message}");
        }
        result
    }

    async fn define(&self, client: &Client) -> Result<()> {
        for (kind, plural) in self.kinds {
            let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
            let definition = json!({
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {
                    "name": format!("{plural}.{}", self.group),
                    // Groups below k8s.io need it.
                    "annotations": { "api-approved.kubernetes.io": "unapproved, for a test" },
                },
                "spec": {
                    "group": self.group,
                    "scope": "Namespaced",
                    "names": { "kind": kind, "plural": plural, "singular": kind.to_lowercase() },
                    "versions": [{
                        "name": "v1", "served": true, "storage": true,
                        "schema": { "openAPIV3Schema": schema },
                    }],
                },
            });
            let (status, message) =
                raw(client, Method::POST, DEFINITIONS, JSON, &definition).await?;
            ensure!(status == 201, "defining {kind}: {status} {message}");
        }
        Ok(())
    }
}
