//! The `sign_in` table of an `[[oidc]]` entry: the OAuth client with which the explorer gets a
//! token. The browser runs the flow, so the gateway holds no secret and no session.

use anyhow::{Result, bail, ensure};
use cretoai_http_api::SignInProvider;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The key of the metadata that tells the explorer that it may send an ID token.
pub(crate) const ACCEPTS_ID_TOKEN: &str = "creto_accepts_id_token";
const DEFAULT_SCOPE: &str = "openid profile email";
/// Parameters of the authorization request that the explorer sets, or that must not be published.
const REFUSED_PARAMETERS: &str = "client_id client_secret code_challenge code_challenge_method \
                                  nonce redirect_uri response_mode response_type scope state";

/// The https endpoints of a provider that a browser needs, by their names in its discovery
/// document.
#[derive(Clone, Debug, Default)]
pub(crate) struct Endpoints(BTreeMap<String, String>);

impl Endpoints {
    pub(crate) fn of(document: &Map<String, Value>) -> Self {
        let endpoint = |name: &str| {
            let url = document.get(name)?.as_str().filter(|url| url.starts_with("https://"))?;
            Some((name.to_owned(), url.to_owned()))
        };
        let names = ["authorization_endpoint", "token_endpoint", "end_session_endpoint"];
        Self(names.into_iter().filter_map(endpoint).collect())
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SignIn {
    client_id: String,
    label: Option<String>,
    scope: Option<String>,
    #[serde(default)]
    parameters: BTreeMap<String, String>,
}

impl SignIn {
    pub(crate) fn check(&self) -> Result<()> {
        ensure!(!self.client_id.is_empty(), "sign_in.client_id is empty; name a public client");
        ensure!(
            self.scope.as_ref().is_none_or(|scope| scope.split(' ').any(|word| word == "openid")),
            "sign_in.scope lacks openid; add it, with a space between scopes"
        );
        match REFUSED_PARAMETERS.split(' ').find(|name| self.parameters.contains_key(*name)) {
            Some(name) => bail!("sign_in.parameters must not have {name}; remove it"),
            None => Ok(()),
        }
    }

    /// What the explorer is told. Without endpoints, it says that the provider was not reached.
    /// `audience` is what the entry requires of `aud`.
    pub(crate) fn offer(
        &self,
        issuer: &str,
        audience: Option<&str>,
        Endpoints(mut metadata): Endpoints,
    ) -> SignInProvider {
        let host = issuer.split('/').nth(2).unwrap_or(issuer);
        let mut parameters = self.parameters.clone();
        parameters.insert("scope".into(), self.scope.as_deref().unwrap_or(DEFAULT_SCOPE).into());
        metadata.insert("issuer".into(), issuer.into());
        let label = self.label.as_deref().unwrap_or(host).into();
        if audience == Some(self.client_id.as_str()) {
            metadata.insert(ACCEPTS_ID_TOKEN.into(), "true".into());
        }
        SignInProvider { label, client_id: self.client_id.clone(), parameters, metadata }
    }
}
