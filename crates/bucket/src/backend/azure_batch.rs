//! Classifies the response to a delete in Azure Blob Storage.
//!
//! `object_store` sends each delete through the Blob Batch API, which responds with 202 and puts
//! the real status into the body. It keeps only the phrase of that status, and retries nothing. So
//! the status and error code of a failed delete replace those of its batch here, and then get the
//! same treatment as those of any other request.

use ::http::{Response, StatusCode, Uri};
use bytes::Bytes;

/// Whether this is the address of a batch.
pub(crate) fn is_batch(uri: &Uri) -> bool {
    uri.query().unwrap_or_default().split('&').any(|parameter| parameter == "comp=batch")
}

/// Returns the failure of the batch's only delete, or else the response as it is. A missing object
/// is no failure.
pub(crate) fn classify(response: Response<Bytes>) -> Response<Bytes> {
    let body = String::from_utf8_lossy(response.body()).into_owned();
    let status =
        body.lines().find_map(|line| line.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok());
    let is_failure = |status: &StatusCode| !status.is_success() && *status != StatusCode::NOT_FOUND;
    let Some(status) = status.filter(is_failure) else { return response };
    let mut headers = body.lines().filter_map(|line| line.split_once(':'));
    let code = headers.find(|(name, _)| name.eq_ignore_ascii_case("x-ms-error-code"));
    let mut failure = Response::new(code.map_or("", |(_, code)| code.trim()).to_owned().into());
    *failure.status_mut() = status;
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_delete_replaces_the_status_of_its_batch() {
        for (part, status) in [("202", 200), ("404", 200), ("409", 409), ("503", 503)] {
            let body = format!(
                "--batch\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {part} Any phrase\r\n\
                 X-Ms-Error-Code: SomeCode\r\n\r\n--batch--"
            );
            let response = classify(Response::new(body.clone().into()));
            let expected = if status == 200 { &body } else { "SomeCode" };
            assert_eq!(
                (response.status().as_u16(), &**response.body()),
                (status, expected.as_bytes())
            );
        }
    }
}
