//! The state of a run after a failure. It is printed at once, because the pods will be gone.

use super::lab::Lab;
use crate::k8s::{kubectl, tail};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, api::ListParams};

/// Prints the status, pods, events, and the ends of the logs, for each namespace of `lab`.
pub async fn print(lab: &Lab) {
    match lab.namespaces().await {
        Ok(namespaces) => {
            for namespace in namespaces {
                print_namespace(lab, &namespace).await;
            }
        }
        Err(error) => println!("cannot list the namespaces: {error:#}"),
    }
}

async fn print_namespace(lab: &Lab, namespace: &str) {
    let looks: [&[&str]; 2] = [
        &["get", "creto,pods,pvc", "-n", namespace, "-o", "wide"],
        &["get", "events", "-n", namespace, "--sort-by=.metadata.creationTimestamp"],
    ];
    for look in looks {
        let text = kubectl(&lab.settings, look).await.unwrap_or_else(|error| format!("{error:#}"));
        println!("--- kubectl {}", look.join(" "));
        let lines: Vec<&str> = text.lines().collect();
        lines.iter().skip(lines.len().saturating_sub(40)).for_each(|line| println!("    {line}"));
    }
    let api = Api::<Pod>::namespaced(lab.client.clone(), namespace);
    let pods = match api.list(&ListParams::default()).await {
        Ok(pods) => pods,
        Err(error) => return println!("cannot list the pods: {error}"),
    };
    for pod in &pods {
        println!("--- the end of the log of {}", pod.metadata.name.as_deref().unwrap_or_default());
        tail(&lab.client, namespace, pod, 25).await.lines().for_each(|line| println!("    {line}"));
    }
}
