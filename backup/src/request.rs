//! Asks the operator for a backup: makes a CretoBackup. The CronJob of a cluster runs this.

use ::http::{Method, Request, StatusCode, header};
use cretoai_bucket::{BackupError, backend::http};
use cretoai_client::Proxies;
use http_body_util::{BodyExt, Limited};
use object_store::client::HttpRequestBody;
use serde_json::{Value, json};
use std::{path::Path, time::Duration};

/// Where Kubernetes puts the identity of a pod.
pub const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const API: &str = "https://kubernetes.default.svc";
const LIMIT: Duration = Duration::from_secs(30);
const MAX_ANSWER: usize = 1 << 20;

/// The first characters of a Job's uid, by which its CretoBackup differs from an older one of the
/// same name.
const DIGITS: usize = 8;

/// Makes a CretoBackup of the cluster `cluster`, in the namespace of this pod. It is called `name`,
/// or `name` with the beginning of `job` if there is one of that name already. `job` is the uid of
/// the Job that asks.
///
/// # Errors
/// [`BackupError::Kubernetes`] if the API server refuses or does not answer.
pub async fn request(
    cluster: &str,
    name: &str,
    job: Option<&str>,
    identity: &Path,
) -> Result<String, BackupError> {
    let file = |name: &str| {
        let path = identity.join(name);
        std::fs::read(&path)
            .map_err(|source| BackupError::File { path: path.display().to_string(), source })
    };
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).trim().to_owned();
    let (token, namespace) = (text(file("token")?), text(file("namespace")?));
    let client = http::client(Some(&file("ca.crt")?), Proxies::default())?;
    let uri = format!("{API}/apis/cretoai.io/v1alpha1/namespaces/{namespace}/cretobackups");
    let create = async |name: String| create(&client, &uri, &token, cluster, &name).await;
    under_free_name(name, job, create).await
}

/// Lets `create` make an object, which says whether the name was free. Returns the name.
///
/// An object of that name may be the request of an earlier try, whose answer was lost, or a backup
/// of last week. This pod may not read which it is. One backup too many does no harm.
async fn under_free_name(
    name: &str,
    job: Option<&str>,
    create: impl AsyncFn(String) -> Result<bool, BackupError>,
) -> Result<String, BackupError> {
    let was_free = create(name.to_owned()).await?;
    let Some(job) = job.filter(|_| !was_free) else { return Ok(name.to_owned()) };
    let digits: String = job.chars().take(DIGITS).collect();
    let name = format!("{name}-{digits}");
    // Only an earlier try of this Job can have taken this name.
    create(name.clone()).await?;
    Ok(name)
}

/// Makes the CretoBackup `name`. Returns whether there was none of that name.
async fn create(
    client: &http::Https,
    uri: &str,
    token: &str,
    cluster: &str,
    name: &str,
) -> Result<bool, BackupError> {
    let wrong = |why: String| BackupError::Kubernetes(format!("CretoBackup {name}: {why}"));
    // The cluster's `spec.inheritedMetadata`, which an admission policy may require.
    let inherited = std::env::var("CRETO_BACKUP_METADATA").unwrap_or_else(|_| "{}".into());
    let mut metadata: serde_json::Map<String, Value> = serde_json::from_str(&inherited)
        .map_err(|error| wrong(format!("CRETO_BACKUP_METADATA: {error}")))?;
    metadata.insert("name".into(), name.into());
    let backup = json!({
        "apiVersion": "cretoai.io/v1alpha1",
        "kind": "CretoBackup",
        "metadata": metadata,
        "spec": { "cluster": cluster },
    });
    let request = Request::builder()
        .method(Method::POST)
        .uri(uri)
        .header(header::AUTHORIZATION, format!("Bearer {token}"))
        .header(header::CONTENT_TYPE, "application/json")
        .body(HttpRequestBody::from(backup.to_string()))
        .map_err(|error| wrong(error.to_string()))?;
    let exchange = async {
        let response = client.request(request).await.map_err(|error| wrong(error.to_string()))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_ANSWER).collect().await;
        let body = body.map_err(|error| wrong(error.to_string()))?.to_bytes();
        Ok::<_, BackupError>((head.status, body))
    };
    let answer = tokio::time::timeout(LIMIT, exchange).await;
    let (status, body) = answer.map_err(|_| {
        wrong(format!("the API server did not respond within {} s", LIMIT.as_secs()))
    })??;
    if status.is_success() || status == StatusCode::CONFLICT {
        return Ok(status.is_success());
    }
    let message = serde_json::from_slice::<Value>(&body).ok();
    let message = message.as_ref().and_then(|value| value.get("message")?.as_str());
    Err(wrong(format!(
        "the API server responded with {status}: {}",
        message.unwrap_or("no reason given")
    )))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::{cell::RefCell, collections::BTreeSet};

    #[tokio::test]
    async fn a_new_job_gets_a_new_backup_even_under_the_name_of_an_old_one() {
        let there = RefCell::new(BTreeSet::from(["now".to_owned()]));
        let ask = async |name: &'static str, job: &'static str| {
            let create = async |name: String| Ok::<_, BackupError>(there.borrow_mut().insert(name));
            under_free_name(name, Some(job), create).await.unwrap()
        };
        assert_eq!(ask("tonight", "11111111-2222").await, "tonight");
        assert_eq!(ask("now", "33333333-4444").await, "now-33333333");
        assert_eq!(ask("now", "55555555-6666").await, "now-55555555");
        assert_eq!(there.borrow().len(), 4);
        // Another try of the same Job.
        assert_eq!(ask("now", "55555555-6666").await, "now-55555555");
        assert_eq!(there.borrow().len(), 4);
    }
}
