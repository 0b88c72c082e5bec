//! Describes who may do what, for the events `grant` and `revoke` of the access record.

use super::{credential::CredentialId, principal::Holder, tokens::Tokens};
use cretoai_http_api::TopicGrant;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// If a description exceeds this many bytes, its event leaves out the topics and claims.
const MAX_BYTES: usize = 16 << 10;

/// One token, certificate name or OIDC entry with its permissions. It has no secret.
pub(crate) struct Grant {
    /// The ID of a token of the file. Certificates and JWTs get theirs when they are used.
    pub(crate) credential: Option<CredentialId>,
    pub(crate) holder: Holder,
    principal: Value,
}

impl Grant {
    /// `principal` has the members that depend on the kind of credential.
    fn new(credential: Option<CredentialId>, holder: &Holder, mut principal: Value) -> Self {
        principal["name"] = json!(&*holder.name);
        principal["roles"] = holder.roles.iter().map(|role| role.as_str()).collect();
        principal["topics"] = json!(["*"]);
        if let Some(TopicGrant::Only { names, prefixes }) = &holder.topics {
            principal["topics"] = json!(&**names);
            if !prefixes.is_empty() {
                principal["topicPrefixes"] = json!(&**prefixes);
            }
        }
        if let Some(time) = holder.expires_at {
            principal["expiresAt"] = json!(time.to_string());
        }
        Self { credential, holder: holder.clone(), principal }
    }

    /// Returns the event that records this grant or its end.
    pub(crate) fn event(&self, action: &str) -> Value {
        let mut principal = self.principal.clone();
        if principal.to_string().len() > MAX_BYTES
            && let Value::Object(members) = &mut principal
        {
            members
                .retain(|name, _| ["kind", "name", "roles", "expiresAt"].contains(&name.as_str()));
            members.insert("truncated".to_owned(), true.into());
        }

        let mut event =
            json!({"action": action, "target": &*self.holder.name, "principal": principal});
        if let Some(credential) = self.credential {
            event["credential"] = json!(credential);
        }
        event
    }
}

/// The grants that are in force, by a key that changes with any of their properties.
pub(crate) type Grants = BTreeMap<(String, Option<CredentialId>), Grant>;

/// Returns the grants that have not expired at `now`.
pub(crate) fn in_force(tokens: &Tokens, now: Timestamp) -> Grants {
    let own =
        tokens.own().map(|(id, holder)| Grant::new(Some(id), holder, json!({"kind": "token"})));
    let certificates = tokens.certificates.holders().iter().map(|(dns, holder)| {
        Grant::new(None, holder, json!({"kind": "certificate", "dns": dns.to_str()}))
    });
    let providers = tokens.providers.iter().map(|provider| {
        let mut principal = json!({
            "kind": "oidc",
            "audience": provider.audience,
            "claims": provider.claims.to_json(),
        });
        if let Some(rule) = &provider.topic_claim {
            principal["topicClaim"] = json!(rule.to_string());
        }
        Grant::new(None, &provider.rights, principal)
    });

    own.chain(certificates)
        .chain(providers)
        .filter(|grant| !grant.holder.has_expired(now))
        .map(|grant| ((grant.principal.to_string(), grant.credential), grant))
        .collect()
}
