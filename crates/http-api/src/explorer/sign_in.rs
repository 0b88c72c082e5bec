//! The OpenID providers at which users can sign in to the *explorer*, the web page at `/`.
//!
//! The browser runs the OAuth flow itself, as a public client. The *gateway*, the server that
//! authenticates API requests, only tells it which providers there are.

use axum::http::Uri;
use serde::Serialize;
use std::collections::BTreeMap;

/// The path at which the explorer reads [`SignInProviders`].
pub(crate) const PROVIDERS_PATH: &str = "/page/sign-in.json";

/// The providers that the explorer offers. A layer before the router adds them to the extensions of
/// a request. They are served without authentication.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SignInProviders(pub Vec<SignInProvider>);

impl SignInProviders {
    /// Returns whether the response at `path` depends on the providers. That is their list, and the
    /// page itself, whose Content Security Policy has to allow their token endpoints.
    #[must_use]
    pub fn apply_to(path: &str) -> bool {
        matches!(path, "/" | PROVIDERS_PATH)
    }

    /// Returns the origins of the token endpoints, each after a space, for a Content Security
    /// Policy.
    pub(crate) fn origins(&self) -> String {
        let origin = |provider: &SignInProvider| {
            let uri: Uri = provider.metadata.get("token_endpoint")?.parse().ok()?;
            let authority = uri.authority()?.as_str();
            // A URI may have characters, such as `;`, that would end the policy's directive. Such
            // an endpoint is left out, like one that is missing or malformed.
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
            authority.bytes().all(is_plain).then(|| format!(" https://{authority}"))
        };
        self.0.iter().filter_map(origin).collect()
    }
}

/// A public OAuth client at a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SignInProvider {
    /// The provider's name on its button.
    pub label: String,
    /// The client's id at the provider.
    pub client_id: String,
    /// Further parameters of the authorization request, such as `scope`.
    pub parameters: BTreeMap<String, String>,
    /// The `issuer` and its endpoints, named as in OpenID Connect Discovery. It also has the key
    /// `creto_accepts_id_token` if the audience that the gateway expects is this client's id. An ID
    /// token has that audience, so the gateway accepts it as a bearer token.
    pub metadata: BTreeMap<String, String>,
}
