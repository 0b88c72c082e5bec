//! Bearer tokens that an OpenID provider signs, such as Keycloak or Dex.
//!
//! The rule: a token counts only if a provider that the file of tokens names has signed it, for the
//! audience that the file names. The keys come from the provider by HTTPS. They are fetched again
//! every few minutes, and when a token names an unknown key.

use super::{
    claims::{Claims, Rules, elements, values},
    jwt::{self, Key},
    principal::{Holder, Person},
    rejection::{Check, Rejection},
    sign_in::{ACCEPTS_ID_TOKEN, Endpoints, SignIn},
    topics::TopicClaim,
};
use crate::metrics::Metrics;
use anyhow::{Context, Result, ensure};
use cretoai_client::{Credentials, Options, Proxies, Server};
use cretoai_http_api::SignInProviders;
use cretoai_types::{Hash, encode};
use futures::future::join_all;
use hyper::Uri;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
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
/// Anybody can make up key ids. Forgetting one only delays its 401 by another fetch.
const MAX_UNKNOWN_KEYS: usize = 4_096;
/// Without `name_claim`, the first of these that a token has names its person.
const NAME_CLAIMS: [&str; 4] = ["preferred_username", "email", "upn", "name"];

/// A provider, and the rights of those to whom it gives tokens.
#[derive(Debug)]
pub(crate) struct Provider {
    /// Its address, which its tokens name.
    pub(crate) issuer: String,
    pub(crate) audience: String,
    pub(crate) audience_claim: Option<String>,
    /// The claim that names the person in the access record.
    pub(crate) name_claim: Option<String>,
    pub(crate) claims: Rules,
    /// PEM certificates of the authorities that prove the provider's address. The default are the
    /// system's.
    pub(crate) authorities: Option<String>,
    /// The rights. The name is the token's subject.
    pub(crate) rights: Holder,
    /// Adds topics to those of `rights`.
    pub(crate) topic_claim: Option<TopicClaim>,
    pub(crate) sign_in: Option<SignIn>,
}

/// What one fetch has returned.
#[derive(Debug)]
struct Fetched {
    began: Instant,
    ended: Instant,
    keys: Vec<Key>,
    endpoints: Endpoints,
}

/// The keys of all providers, by issuer.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    known: Mutex<HashMap<String, Fetched>>,
    /// For the hash of each issuer and unknown key id, when a token first named them.
    first_seen: Mutex<HashMap<Hash, Instant>>,
    /// Whether each provider was asked once.
    asked: AtomicBool,
    missing: Notify,
}

impl Provider {
    /// Applies this entry to the verified claims of a token from its issuer.
    fn authorize(&self, claims: &Claims) -> Result<Holder, Rejection> {
        let subject = claims.get("sub").and_then(Value::as_str);
        let subject =
            subject.ok_or_else(|| Check::Subject.failed("the token has no subject (sub)"))?;
        let claim = self.audience_claim.as_deref().unwrap_or("aud");
        let audiences = claims.get(claim).map(elements).unwrap_or_default();
        if !audiences.iter().any(|audience| *audience == *self.audience) {
            let detail = format!("the token's audience ({claim}) is not this ledger's");
            return Err(Check::Audience.failed(detail));
        }
        let name = format!("{subject} of {}", self.issuer);
        let first = |claim: &str| values(claims, claim).find(|value| !value.is_empty());
        let person = Person {
            name: match &self.name_claim {
                Some(claim) => first(claim),
                None => NAME_CLAIMS.into_iter().find_map(first),
            },
            subject: subject.to_owned(),
            object_id: first("oid"),
        };
        let holder =
            Holder { name: name.into(), person: Some(Arc::new(person)), ..self.rights.clone() };
        match self.claims.violation(claims) {
            Some(violation) => Err(Check::Claim.failed(violation).with_caller(&holder)),
            None => Ok(holder),
        }
    }

    /// Adds the topics of the token's claim. A token that is left without topics is rejected, and
    /// does not pass on to a later entry, which may grant more.
    fn with_claimed_topics(&self, holder: Holder, claims: &Claims) -> Result<Holder, Rejection> {
        let Some(rule) = &self.topic_claim else { return Ok(holder) };
        let grant = rule.grant(holder.topics.as_ref(), claims).ok_or_else(|| {
            Check::Claim
                .failed(format!("the token's claim {:?} names no topic", rule.claim))
                .with_caller(&holder)
        })?;
        Ok(Holder { topics: Some(grant), ..holder })
    }

    /// The provider's present keys and endpoints.
    async fn fetch(&self) -> Result<Fetched> {
        #[derive(Deserialize)]
        struct Configuration {
            issuer: String,
            jwks_uri: String,
            #[serde(flatten)]
            rest: Map<String, Value>,
        }
        #[derive(Deserialize)]
        struct KeySet {
            keys: Vec<Value>,
        }
        let began = Instant::now();
        let issuer = self.issuer.trim_end_matches('/');
        let configuration = format!("{issuer}/.well-known/openid-configuration");
        let Configuration { issuer, jwks_uri, rest } = self.get(&configuration).await?;
        ensure!(issuer == self.issuer, "{configuration} names another issuer, {issuer:?}");
        let KeySet { keys } = self.get(&jwks_uri).await?;
        let keys = keys.into_iter().filter_map(Key::parse).collect();
        Ok(Fetched { began, ended: Instant::now(), keys, endpoints: Endpoints::of(&rest) })
    }

    async fn get<T: DeserializeOwned>(&self, address: &str) -> Result<T> {
        let uri: Uri = address.parse().with_context(|| format!("{address:?} is not a URL"))?;
        let is_safe = uri.scheme_str() == Some("https");
        let authority = uri.authority().filter(|_| is_safe);
        let authority = authority.with_context(|| format!("{address:?} is not an https URL"))?;
        let authorities = self.authorities.as_ref().map(|pem| pem.clone().into_bytes());
        let credentials = Credentials { token: None, authorities };
        let options =
            Options::new(credentials).proxies(Proxies::from_env()).connect_timeout(ANSWER);
        let server = Server::with_options(&format!("https://{authority}"), &options)?;
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(server.get(path, ANSWER).await?.json()?)
    }
}

impl Keys {
    fn known(&self) -> MutexGuard<'_, HashMap<String, Fetched>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when a token first named an unknown key.
    fn first_seen(&self, issuer: &str, id: Option<&str>) -> Instant {
        let mut all = self.first_seen.lock().unwrap_or_else(PoisonError::into_inner);
        let name = Hash::of_bytes(&encode(&(issuer, id)));
        if all.len() >= MAX_UNKNOWN_KEYS && !all.contains_key(&name) {
            all.clear();
        }
        *all.entry(name).or_insert_with(Instant::now)
    }

    /// The issuer's key with this id. A token without an id is signed by the only key.
    ///
    /// A 401 is final for a shipper, so only a fetch that began after the id was first seen shows that
    /// the key does not exist. An earlier one may just have preceded a rotation.
    fn of(&self, issuer: &str, id: Option<&str>) -> Result<Key, Rejection> {
        let unavailable = || {
            Check::KeyUnavailable
                .failed("the token's signing key has not been fetched from its issuer yet")
        };
        let known = self.known();
        let Some(Fetched { began, ended, keys, .. }) = known.get(issuer) else {
            self.first_seen(issuer, id);
            return Err(unavailable());
        };
        let key = match id {
            Some(_) => keys.iter().find(|key| key.id.as_deref() == id),
            None => keys.first().filter(|_| keys.len() == 1),
        };
        key.cloned().ok_or_else(|| {
            if self.first_seen(issuer, id) < *began && ended.elapsed() < PAUSE {
                Check::Key.failed("the issuer does not publish the token's signing key (kid)")
            } else {
                unavailable()
            }
        })
    }

    /// Authenticates a JWT. The first entry that accepts it determines the rights. If none does,
    /// the rejection is that of the entry which came closest.
    pub(crate) fn holder(&self, providers: &[Provider], token: &str) -> Result<Holder, Rejection> {
        // Unverified claims only select the key.
        let unverified = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token)
            .map_err(|_| Check::UnknownToken.failed("this bearer token is not known"))?;
        let issuer = unverified.get("iss").and_then(Value::as_str).unwrap_or_default();
        let entries = || providers.iter().filter(|provider| provider.issuer == issuer);
        let mut closest = Check::Issuer.failed("the token's issuer (iss) is not configured here");
        if entries().next().is_none() {
            return Err(closest);
        }
        let key = self.of(issuer, jwt::header(token)?.kid.as_deref());
        let claims = key.inspect_err(|_| self.missing.notify_one())?.verify(token)?;
        for entry in entries() {
            match entry.authorize(&claims) {
                Ok(holder) => return entry.with_claimed_topics(holder, &claims),
                Err(rejection) if rejection.check > closest.check => closest = rejection,
                Err(_) => {}
            }
        }
        Err(closest)
    }

    /// The providers that the explorer offers. Entries with equal settings share a button.
    pub(crate) fn sign_in_providers(&self, providers: &[Provider]) -> SignInProviders {
        let (mut offers, mut buttons) = (Vec::new(), Vec::new());
        for Provider { issuer, sign_in, audience, audience_claim, .. } in providers {
            let Some(sign_in) = sign_in else { continue };
            let endpoints = self.known().get(issuer).map(|fetched| fetched.endpoints.clone());
            if endpoints.is_none() {
                self.missing.notify_one();
            }
            let audience = audience_claim
                .as_deref()
                .is_none_or(|claim| claim == "aud")
                .then_some(audience.as_str());
            let offer = sign_in.offer(issuer, audience, endpoints.unwrap_or_default());
            let mut button = offer.clone();
            button.metadata.remove(ACCEPTS_ID_TOKEN);
            if !buttons.contains(&button) {
                buttons.push(button);
                offers.push(offer);
            }
        }
        SignInProviders(offers)
    }

    /// Fetches the keys of all providers. If a provider does not answer, its old keys stay.
    pub(crate) async fn renew(&self, providers: &[Provider], metrics: &Metrics) {
        let renewed = providers.iter().map(|provider| async move {
            match provider.fetch().await {
                Ok(fetched) => {
                    self.known().insert(provider.issuer.clone(), fetched);
                }
                Err(error) => {
                    metrics.reload_failed("oidc");
                    let (issuer, error) = (&provider.issuer, format!("{error:#}"));
                    tracing::error!(issuer, error, "fetching the keys of an OIDC issuer failed");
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

#[cfg(test)]
mod tests {
    use super::*;

    const ISSUER: &str = "https://idp.example";

    fn complete_fetch(keys: &Keys, began: Instant) {
        let (ended, endpoints) = (Instant::now(), Endpoints::default());
        keys.known().insert(ISSUER.into(), Fetched { began, ended, keys: Vec::new(), endpoints });
    }

    fn check(keys: &Keys, id: &str) -> Option<Check> {
        keys.of(ISSUER, Some(id)).err().map(|rejection| rejection.check)
    }

    #[test]
    fn unknown_key_is_refused_only_by_a_fetch_that_began_after_it_was_first_seen() {
        let (keys, start) = (Keys::default(), Instant::now());
        complete_fetch(&keys, start);
        assert_eq!(check(&keys, "retired"), Some(Check::KeyUnavailable));
        // This fetch was under way when the id was first seen.
        complete_fetch(&keys, start);
        assert_eq!(check(&keys, "retired"), Some(Check::KeyUnavailable));
        let later = std::iter::repeat_with(Instant::now)
            .find(|now| *now > keys.first_seen(ISSUER, Some("retired")));
        complete_fetch(&keys, later.unwrap_or(start));
        assert_eq!(check(&keys, "retired"), Some(Check::Key));
        assert_eq!(check(&keys, "new"), Some(Check::KeyUnavailable));
    }

    #[test]
    fn unknown_keys_take_bounded_memory() {
        let keys = Keys::default();
        for id in 0..=MAX_UNKNOWN_KEYS {
            check(&keys, &id.to_string());
        }
        assert!(keys.first_seen.lock().is_ok_and(|all| all.len() <= MAX_UNKNOWN_KEYS));
    }
}
