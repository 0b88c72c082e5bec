//! The subject of a JSON event.

use cretoai_entry::json;

/// The `event` of a Splunk HEC object.
#[must_use]
pub fn hec_event(object: &[u8]) -> Option<&[u8]> {
    const MEMBERS: [&str; 7] = ["event", "time", "host", "source", "sourcetype", "index", "fields"];
    let is_hec = json::members(object).all(|(name, _)| MEMBERS.contains(&&*name));
    is_hec.then(|| json::member(object, "event"))?
}

/// The value at the topic's rule, or else the default subject. Of an array, the first counts.
pub(crate) fn subject_of(event: &[u8], rule: Option<&str>) -> Option<String> {
    let own = |event: &[u8]| match json::pointer(event, rule.unwrap_or("/subject")) {
        Some(value) => Some(json::scalar(json::elements(value).next().unwrap_or(value))?.into()),
        None if rule.is_none() => json::member(event, "auditID").and_then(|_| object_ref(event)),
        None => None,
    };
    own(event).or_else(|| own(hec_event(event)?).or_else(|| own(json::member(event, "fields")?)))
}

/// `NAMESPACE/RESOURCE/NAME` of a Kubernetes audit event, without the parts that it lacks.
pub(crate) fn object_ref(event: &[u8]) -> Option<String> {
    let parts = json::select(json::member(event, "objectRef")?, ["namespace", "resource", "name"]);
    let parts: Vec<_> = parts.into_iter().flatten().filter_map(json::scalar).collect();
    Some(canonical_object(&parts.join("/")).into())
}

/// Turns `NAME/namespaces/NAME` into `namespaces/NAME`. kube-apiserver puts a Namespace into itself
/// in some requests, and not in others.
#[must_use]
pub fn canonical_object(subject: &str) -> &str {
    match subject.split_once('/') {
        Some((namespace, rest)) if rest.strip_prefix("namespaces/") == Some(namespace) => rest,
        _ => subject,
    }
}
