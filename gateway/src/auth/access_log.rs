//! The access log: who requested what, and with which result.

use super::{
    credential::CredentialId, principal::Person, redaction::Redaction, rejection::RejectedCaller,
    selection::is_stream,
};
use axum::{
    extract::Request,
    http::{Method, StatusCode, Uri},
};
use cretoai_http_api::{PostedRead, ResolvedTopic, Sender, TopicGrant, is_intake_path, unix_ms};
use std::{net::IpAddr, sync::Arc};

/// A request to the API, and who made it.
pub(crate) struct Access {
    /// The authenticated caller, also of a request that is then refused.
    pub(crate) caller: Option<Arc<str>>,
    /// What the request showed, whether or not it is known. Record it only together with a caller,
    /// because an unknown token may be somebody's password.
    pub(crate) credential: Option<CredentialId>,
    pub(crate) person: Option<Arc<Person>>,
    /// The arrival of the request, in Unix milliseconds.
    pub(crate) began_ms: u64,
    pub(crate) grant: Option<TopicGrant>,
    pub(crate) resolved: ResolvedTopic,
    pub(crate) client: IpAddr,
    /// The method by which the request is judged. That of a posted read is GET.
    pub(crate) method: Method,
    is_posted_read: bool,
    pub(crate) uri: Uri,
    /// The header after whose position a stream resumes.
    pub(crate) last_event_id: Option<String>,
}

impl Access {
    pub(crate) fn of(request: &Request, client: IpAddr) -> Option<Self> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let caller = request.extensions().get::<Sender>().map(|sender| Arc::clone(&sender.0));
        let is_api = uri.path().starts_with("/v1/") || is_intake_path(uri.path());
        let resumed = request.headers().get("last-event-id").filter(|_| is_stream(uri.path()));
        let last_event_id = resumed.map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned());
        let (person, grant) =
            (request.extensions().get().cloned(), request.extensions().get().cloned());
        let (caller, person) = match request.extensions().get().cloned() {
            Some(RejectedCaller { name, person }) => (Some(name), person),
            None => (caller, person),
        };
        let resolved = ResolvedTopic::default();
        is_api.then_some(Self {
            caller,
            credential: request.extensions().get().copied(),
            person,
            began_ms: unix_ms(),
            grant,
            resolved,
            client,
            method,
            is_posted_read: request.extensions().get::<PostedRead>().is_some(),
            uri,
            last_event_id,
        })
    }

    /// Whether the request submits events or payloads.
    pub(crate) fn is_write(&self) -> bool {
        !self.method.is_safe() && self.uri.path() != "/v1/periods:close"
    }

    /// Whether the response refuses a write for a cause on the client's side.
    pub(crate) fn is_refused_write(&self, status: StatusCode) -> bool {
        self.is_write() && status.is_client_error()
    }

    pub(crate) fn log(&self, status: StatusCode, redaction: Redaction) {
        let Self { caller, credential, client, method, is_posted_read, uri, .. } = self;
        let method = if *is_posted_read { &Method::POST } else { method };
        let credential = credential.filter(|_| caller.is_some()).map(tracing::field::display);
        let (caller, status) = (caller.as_deref().unwrap_or("-"), status.as_u16());
        let uri = redaction.uri(uri);
        tracing::info!(caller, %client, %method, %uri, status, credential, "access");
    }
}
