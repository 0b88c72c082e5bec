//! Logs one event through the intake, exactly once.

use super::{ANSWER, Client, validity::Stamp};
use crate::{
    server::{Error, request},
    submission::{IDEMPOTENCY_KEY, Naming, VALID_UNTIL, encoded, with_topic_parameter},
};
use bytes::Bytes;
use cretoai_entry::IntakeResult;
use hyper::{Method, header::CONTENT_TYPE};
use serde::Serialize;
use std::{sync::Arc, time::Duration};

const VALIDITY: Duration = Duration::from_secs(30);

/// An event for [`Client::log`]. Logging the same value again adds no entry.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogEvent {
    json: Bytes,
    /// The subject. It takes precedence over the event's own and the topic's rule.
    pub subject: Option<String>,
    /// Its key and validity: at first a random key, and 30 s from its creation. Unless you
    /// change it, [`Client::log`] sends the validity moved to the server's clock; so set your own
    /// to retry from another process.
    pub naming: Naming,
    stamp: Arc<Stamp>,
}

impl LogEvent {
    /// Serializes an event as JSON.
    ///
    /// # Errors
    /// The value has no JSON form.
    pub fn new(event: &impl Serialize) -> Result<Self, Error> {
        // The intake splits only the outer array, so any value is one entry.
        let json = serde_json::to_vec(&[event]).map_err(|e| Error::Request(e.to_string()))?;
        let naming = Naming::valid_for(VALIDITY);
        Ok(Self { json: json.into(), subject: None, naming, stamp: Arc::new(Stamp::new(naming)) })
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(self, subject: impl Into<String>) -> Self {
        Self { subject: Some(subject.into()), ..self }
    }
}

impl Client {
    /// Stores an event as an entry, and returns its id once it is final.
    ///
    /// # Errors
    /// The request is refused, or the event is not known to be final within its validity.
    pub async fn log(&self, topic: &str, event: &LogEvent) -> Result<String, Error> {
        let path = format!("/v1/intake/{}?ids=true", encoded(topic));
        let mut path = with_topic_parameter(&path, topic);
        let subject = event.subject.as_deref().filter(|it| !it.is_empty()).map(encoded);
        path.extend(subject.map(|it| format!("&subject={it}&overrideSubject=true")));
        let (stamp, client) = (&*event.stamp, self.counting(&event.stamp));
        let is_default = event.naming == stamp.local;
        let response = loop {
            let naming = if is_default { self.naming(stamp) } else { event.naming };
            let (key, until) = (hex::encode(naming.key), naming.valid_until_ms.to_string());
            let headers = [
                (CONTENT_TYPE, "application/json"),
                (IDEMPOTENCY_KEY, &key),
                (VALID_UNTIL, &until),
            ];
            let request = request(Method::POST, &path, &headers, event.json.clone())?;
            let response = client.call(&request, self.time_left(naming).max(ANSWER), None).await?;
            if !is_default || !self.correct(stamp, naming, &request, &response).await {
                break response;
            }
        };
        let server = response.server.to_string();
        response.json::<IntakeResult>()?.ids.and_then(|mut ids| ids.pop()).ok_or_else(|| {
            Error::Form { server, reason: "it stored the event, but did not return its id".into() }
        })
    }
}
