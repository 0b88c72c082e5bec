//! Bearer tokens that an OpenID provider signs, such as Keycloak or Dex.
//!
//! The rule: a token counts only if a provider that the file of tokens names has signed it, for the
//! audience that the file names. The keys come from the provider by HTTPS. They are fetched again
//! every few minutes, and when a token names an unknown key.

use crate::{auth::principal::Holder, metrics::Metrics};
use anyhow::{Context, Result, ensure};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use cretoai_client::{Credentials, Server};
use cretoai_http_api::unix_ms;
use futures::future::join_all;
use hyper::Uri;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{sync::Notify, time::sleep};

/// How often the keys are fetched, and the shortest pause between two fetches.
const LOOK: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(5);
/// How long a provider may take to answer.
const ANSWER: Duration = Duration::from_secs(5);
/// The most by which the provider's clock may differ, in seconds.
const LEEWAY: f64 = 30.0;

/// A provider, and the rights of those to whom it gives tokens.
#[derive(Debug)]
pub(crate) struct Provider {
    /// Its address, which its tokens name.
    pub(crate) issuer: String,
    pub(crate) audience: String,
    /// Claims that a token has to have. A claim that is a list has to contain the value.
    pub(crate) claims: BTreeMap<String, String>,
    /// PEM certificates of the authorities that prove the provider's address. The default are the
    /// system's.
    pub(crate) authorities: Option<String>,
    /// The rights. The name is the token's subject.
    pub(crate) rights: Holder,
}

/// A public key of a provider (RFC 7517).
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Key {
    kid: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    kty: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

/// Why a caller is not let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stranger {
    /// Nobody vouches for it.
    Unknown,
    /// It has a token of a provider whose key is missing. The provider may have made a new key, or
    /// may not have answered yet.
    Unjudged,
}

/// The keys of a provider, and when they were fetched.
type Fetched = (Instant, Vec<Key>);

/// The keys of all providers, by issuer.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    known: Mutex<HashMap<String, Fetched>>,
    /// Whether each provider was asked once.
    asked: AtomicBool,
    missing: Notify,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that a reader has to know. The gateway knows none.
    #[serde(default)]
    crit: Vec<String>,
}

/// The claims of a token (RFC 7519).
type Claims = Map<String, Value>;

/// Whether a claim has this value, or contains it.
fn has(claim: Option<&Value>, value: &str) -> bool {
    match claim {
        Some(Value::Array(values)) => values.iter().any(|one| one == value),
        Some(one) => one == value,
        None => false,
    }
}

fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&BASE64.decode(text).ok()?).ok()
}

impl Key {
    /// Whether this key signed a message. The key's own type has to be that of the algorithm.
    fn signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<()> {
        let bytes = |text: &str| BASE64.decode(text).ok();
        let verified = match (algorithm, self.kty.as_str(), self.crv.as_str()) {
            ("RS256", "RSA", _) => {
                RsaPublicKeyComponents { n: bytes(&self.n)?, e: bytes(&self.e)? }.verify(
                    &RSA_PKCS1_2048_8192_SHA256,
                    message,
                    signature,
                )
            }
            ("ES256", "EC", "P-256") => {
                let point = [vec![4], bytes(&self.x)?, bytes(&self.y)?].concat();
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            ("EdDSA", "OKP", "Ed25519") => {
                UnparsedPublicKey::new(&ED25519, bytes(&self.x)?).verify(message, signature)
            }
            _ => return None,
        };
        verified.ok()
    }
}

impl Provider {
    /// The holder of a token with these claims.
    fn holder(&self, claims: &Claims) -> Option<Holder> {
        let now = Duration::from_millis(unix_ms()).as_secs_f64();
        // Unix seconds.
        let end = claims.get("exp")?.as_f64()?;
        let begin = claims.get("nbf").map_or(Some(0.0), Value::as_f64)?;
        let holds = claims.get("iss")?.as_str()? == self.issuer
            && has(claims.get("aud"), &self.audience)
            && end + LEEWAY > now
            && begin - LEEWAY < now
            && self.claims.iter().all(|(name, value)| has(claims.get(name), value));
        let name = format!("{} of {}", claims.get("sub")?.as_str()?, self.issuer);
        holds.then(|| Holder { name: name.into(), ..self.rights.clone() })
    }

    /// The provider's present keys.
    async fn fetch(&self) -> Result<Vec<Key>> {
        #[derive(Deserialize)]
        struct Configuration {
            issuer: String,
            jwks_uri: String,
        }
        #[derive(Deserialize)]
        struct KeySet {
            keys: Vec<Value>,
        }
        let issuer = self.issuer.trim_end_matches('/');
        let configuration = format!("{issuer}/.well-known/openid-configuration");
        let Configuration { issuer, jwks_uri } = self.get(&configuration).await?;
        ensure!(issuer == self.issuer, "{configuration} is of issuer {issuer:?}");
        let KeySet { keys } = self.get(&jwks_uri).await?;
        // A key of a form that nobody knows here spoils no other one.
        let keys = keys.into_iter().filter_map(|key| serde_json::from_value::<Key>(key).ok());
        Ok(keys.filter(|key| key.purpose.as_deref() != Some("enc")).collect())
    }

    async fn get<T: DeserializeOwned>(&self, address: &str) -> Result<T> {
        let uri: Uri = address.parse().with_context(|| format!("{address:?} is no address"))?;
        let is_safe = uri.scheme_str() == Some("https");
        let authority = uri.authority().filter(|_| is_safe);
        let authority = authority.with_context(|| format!("{address:?} is not of https"))?;
        let authorities = self.authorities.as_ref().map(|pem| pem.clone().into_bytes());
        let credentials = Credentials { token: None, authorities };
        let server = Server::new(&format!("https://{authority}"), &credentials)?;
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(server.get(path, ANSWER).await?.json()?)
    }
}

impl Keys {
    fn known(&self) -> MutexGuard<'_, HashMap<String, Fetched>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The provider's key with this id. A token without an id is signed by the only key.
    fn of(&self, provider: &Provider, id: Option<&str>) -> Result<Key, Stranger> {
        let known = self.known();
        let (fetched, keys) = known.get(&provider.issuer).ok_or(Stranger::Unjudged)?;
        let key = match id {
            Some(_) => keys.iter().find(|key| key.kid.as_deref() == id),
            None => keys.first().filter(|_| keys.len() == 1),
        };
        let is_new = fetched.elapsed() < PAUSE;
        key.cloned().ok_or(if is_new { Stranger::Unknown } else { Stranger::Unjudged })
    }

    /// The holder of a token (RFC 7519), if a provider signed it. The first provider of the file
    /// that accepts the token counts.
    pub(crate) fn holder(&self, providers: &[Provider], token: &str) -> Result<Holder, Stranger> {
        let parts = || {
            let (message, signature) = token.rsplit_once('.')?;
            let (header, claims) = message.split_once('.')?;
            let (header, claims): (Header, Claims) = (part(header)?, part(claims)?);
            Some((message, header, claims, BASE64.decode(signature).ok()?))
        };
        let mut stranger = Stranger::Unknown;
        let Some((message, header, claims, signature)) = parts() else { return Err(stranger) };
        if !header.crit.is_empty() {
            return Err(stranger);
        }
        let issuer = claims.get("iss").and_then(Value::as_str);
        for provider in providers.iter().filter(|provider| Some(&*provider.issuer) == issuer) {
            let key = match self.of(provider, header.kid.as_deref()) {
                Ok(key) => key,
                Err(why) => {
                    self.missing.notify_one();
                    stranger = why;
                    continue;
                }
            };
            let signed = key.signed(&header.alg, message.as_bytes(), &signature);
            if let Some(holder) = signed.and_then(|()| provider.holder(&claims)) {
                return Ok(holder);
            }
        }
        Err(stranger)
    }

    /// Fetches the keys of all providers. If a provider does not answer, its old keys stay.
    pub(crate) async fn renew(&self, providers: &[Provider], metrics: &Metrics) {
        let renewed = providers.iter().map(|provider| async move {
            match provider.fetch().await {
                Ok(keys) => {
                    self.known().insert(provider.issuer.clone(), (Instant::now(), keys));
                }
                Err(error) => {
                    metrics.reload_failed("oidc");
                    let (issuer, error) = (&provider.issuer, format!("{error:#}"));
                    tracing::error!(issuer, error, "the keys of a provider are not renewed");
                }
            }
        });
        join_all(renewed).await;
        self.asked.store(true, Ordering::Relaxed);
    }

    /// Whether each provider was asked once. Before that, valid tokens are refused.
    pub(crate) fn were_asked(&self) -> bool {
        self.asked.load(Ordering::Relaxed)
    }

    /// Waits until the keys have to be fetched again.
    pub(crate) async fn are_old(&self) {
        sleep(PAUSE).await;
        tokio::select! {
            () = self.missing.notified() => {}
            () = sleep(LOOK) => {}
        }
    }
}
