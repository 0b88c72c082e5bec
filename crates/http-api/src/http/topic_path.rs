//! Repairs request paths whose topic, the label under which events are stored, contains a slash.
//!
//! The topic `acme/orders` is the segment `acme%2Forders`, but proxies such as nginx decode that. A
//! server must not guess the topic from `/v1/intake/acme/orders`: the last segment may as well be a
//! suffix, as in `/batch`, or a mistake, and an event stored under a wrong topic cannot be deleted.
//! So the client repeats the topic in the parameter `topic`, and the server encodes the segment
//! again. For example, `/v1/intake/acme/orders/batch?topic=acme/orders` becomes
//! `/v1/intake/acme%2Forders/batch`, with the same query.

use axum::{
    extract::{Query, Request},
    http::Uri,
};
use cretoai_client::encoded;
use percent_encoding::percent_decode_str;

/// The routes with a topic in their path: the prefix before it, and the suffixes that may follow.
const ROUTES: [(&str, &[&str]); 2] =
    [("/v1/intake/", &["", "/batch", "/v1/logs"]), ("/v1/extracts/", &[""])];

/// Returns advice for a path that matches no route, if its topic may have a slash.
pub(crate) fn hint(path: &str) -> Option<String> {
    let (prefix, _) = ROUTES.iter().find(|(prefix, _)| path.starts_with(prefix))?;
    path[prefix.len()..].trim_end_matches('/').contains('/').then(|| {
        format!("if the topic has a slash, repeat it as a parameter: {prefix}a/b?topic=a/b")
    })
}

/// Returns the segments of a path after a proxy has merged its slashes and resolved its dots. Two
/// paths are compared in this form, because the proxy may have done that to the topic too.
fn normalized(path: &str) -> Vec<&str> {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    segments
}

/// Returns the URI with its topic encoded again. Returns `None` if it needs no repair, or if the
/// path is not what a proxy would have turned the parameter's topic into.
fn restored(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    let query = uri.query()?;
    let (prefix, suffixes) = ROUTES.iter().find(|(prefix, _)| path.starts_with(prefix))?;
    let rest = &path[prefix.len()..];
    // Nothing has decoded this path, so its first segment is the whole topic.
    if rest.contains("%2F") || rest.contains("%2f") {
        return None;
    }

    let Query(parameters) = Query::<Vec<(String, String)>>::try_from_uri(uri).ok()?;
    let (_, topic) =
        parameters.iter().find(|(name, value)| name == "topic" && value.contains('/'))?;

    let rest = percent_decode_str(rest).decode_utf8().ok()?;
    let fits = |suffix: &&&str| normalized(&format!("{topic}{suffix}")) == normalized(&rest);
    let suffix = suffixes.iter().find(fits)?;

    let mut parts = uri.clone().into_parts();
    let target = format!("{prefix}{}{suffix}?{query}", encoded(topic));
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// Encodes the slashes of the topic in a request's path, if its parameter `topic` names the same
/// topic. A layer that reads the topic from the path calls this first.
pub fn restore_topic_path(request: &mut Request) {
    if let Some(uri) = restored(request.uri()) {
        *request.uri_mut() = uri;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameter_decides_where_the_topic_ends() {
        for (path, topic, expected) in [
            ("/v1/intake/a/b", "a%2Fb", Some("/v1/intake/a%2Fb")),
            ("/v1/intake/a/b/", "a/b", Some("/v1/intake/a%2Fb")),
            ("/v1/intake/a/b/batch", "a/b", Some("/v1/intake/a%2Fb/batch")),
            ("/v1/intake/a/b/v1/logs", "a/b", Some("/v1/intake/a%2Fb/v1/logs")),
            ("/v1/intake/a/batch", "a/batch", Some("/v1/intake/a%2Fbatch")),
            ("/v1/extracts/a/b%20c", "a/b+c", Some("/v1/extracts/a%2Fb%20c")),
            ("/v1/intake/a", "/a", Some("/v1/intake/%2Fa")),
            ("/v1/intake/b", "a/../b", Some("/v1/intake/a%2F%2E%2E%2Fb")),
            ("/v1/intake/a/batch", "a", None),
            ("/v1/intake/a%2Fb%2Fbatch", "a/b", None),
            ("/v1/intake/a/b/v1/traces", "a/b", None),
            ("/v1/intake/c", "a/b", None),
            ("/v1/extracts/a/b/batch", "a/b", None),
            ("/v1/entries/a/b", "a/b", None),
        ] {
            let query = format!("?ids=true&topic={topic}");
            let uri = format!("{path}{query}").parse::<Uri>();
            let found = uri.map(|uri| restored(&uri).map(|uri| uri.to_string())).ok();
            assert_eq!(found, Some(expected.map(|path| format!("{path}{query}"))), "{path}");
        }
    }
}
