//! Turns the errors of object stores into messages with a fix.

use super::http::AccessDenied;
use crate::BackupError;
use object_store::Error;
use std::error::Error as _;

/// Fragments of error messages, and the advice for each. `object_store` has no variants for most.
const ADVICE: [(&[&str], &str); 11] = [
    (
        &["certificate not valid for name", "dns error", "failed to lookup address"],
        "the host name does not resolve or does not match the certificate; the endpoint is the \
         server's own address and not the bucket's, and virtualHosted prepends the bucket name",
    ),
    (
        &["invalid peer certificate"],
        "the server's certificate is not trusted; pass its CA with --ca, in Kubernetes with \
         caConfigMap",
    ),
    (
        &["client error (Connect)"],
        "the server cannot be reached; check the endpoint, HTTPS_PROXY, and that the server runs",
    ),
    (
        &["ExpiredToken", "TokenRefreshRequired"],
        "the credentials have expired; renew them, in Kubernetes in their Secret",
    ),
    (
        &["InvalidIdentityToken", "AssumeRoleWithWebIdentity", "AADSTS"],
        "the workload identity was rejected; check that the role trusts this ServiceAccount",
    ),
    (
        &["QuotaExceeded", "StorageFull", "507 Insufficient Storage", "No space left on device"],
        "the bucket is full; raise its quota, or keep fewer backups",
    ),
    (&["RequestTimeTooSkewed"], "this machine's clock differs from the server's; enable NTP"),
    (
        &["NoSuchBucket", "ContainerNotFound"],
        "the bucket does not exist; create it, correct its name, or toggle virtualHosted",
    ),
    (
        &["NoSuchKey"],
        "the server took the bucket for an object; remove the bucket from the endpoint, and put \
         any path into prefix",
    ),
    (
        &["403 Forbidden", "401 Unauthorized"],
        "the server refuses the credentials; check them and their permissions",
    ),
    (
        &["500 Internal", "502 Bad", "503 Service", "504 Gateway", "SlowDown"],
        "the server fails even after retries; check its health and free space",
    ),
];

/// An error with its causes.
pub(crate) fn reason(error: &Error) -> String {
    let mut why = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let text = cause.to_string();
        if !why.contains(&text) {
            why = format!("{why}: {text}");
        }
        source = cause.source();
    }
    why
}

/// Puts the advice first: status messages are truncated.
pub(crate) fn failed(action: &'static str, object: String, error: &Error) -> BackupError {
    let mut why = reason(error);
    // `object_store` reports every 409 as an object that exists already.
    if let Error::AlreadyExists { source, .. } = error
        && why.contains("409 Conflict")
        && !["AlreadyExists", "BlobImmutable"].iter().any(|code| why.contains(code))
    {
        why = format!(
            "the server refuses the request; Azure does so while the container is the destination \
             of an object replication rule, so delete that rule ({source})"
        );
    }
    let fits = |(words, _): &&(&[&str], &str)| words.iter().any(|word| why.contains(word));
    if let Some((_, advice)) = ADVICE.iter().find(fits) {
        why = format!("{advice} ({why})");
    }
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    if matches!(error, Error::PermissionDenied { .. }) || causes.any(|it| it.is::<AccessDenied>()) {
        return BackupError::denied(action, object, why);
    }
    BackupError::outage(action, object, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_of_an_error_says_whether_it_is_forbidden_whatever_its_text() {
        let is_forbidden = |error| failed("listing", "chains".into(), &error).is_forbidden();
        let generic = |source| Error::Generic { store: "S3", source };
        assert!(is_forbidden(Error::PermissionDenied { path: "a".into(), source: "no".into() }));
        assert!(is_forbidden(generic(Box::new(AccessDenied(String::new())))));
        assert!(!is_forbidden(generic("no space for /mnt/403 Forbidden".into())));
    }

    #[test]
    fn a_name_that_leads_to_no_server_is_told_with_what_an_endpoint_is() {
        for (why, words) in [
            (
                "client error (Connect): invalid peer certificate: certificate not valid for name \
                 \"chains.backups.example.com\"",
                "the server's own address and not the bucket's",
            ),
            ("client error (Connect): dns error: Name or service not known", "virtualHosted"),
            ("404 Not Found: NoSuchBucket", "virtualHosted"),
            ("client error (Connect): invalid peer certificate: UnknownIssuer", "caConfigMap"),
            ("client error (Connect): tcp connect error", "that the server runs"),
        ] {
            let error = Error::Generic { store: "S3", source: why.into() };
            let told = failed("writing", "chains/a".into(), &error).to_string();
            assert!(told.contains(words) && told.contains(why), "{told}");
        }
    }
}
