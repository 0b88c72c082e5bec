//! Why a request failed authentication or authorization.
//!
//! A rejection is sent to the caller and logged. It therefore never contains a token, text from an
//! unverified token, or a value that a rule expects.

use super::principal::{Holder, Person};
use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Each check is logged at most once in this interval, so that callers cannot flood the log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The check that failed, in the order in which checks are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Check {
    Missing,
    Certificate,
    UnknownToken,
    Issuer,
    Malformed,
    /// The issuer's keys have not been fetched recently enough to decide. The caller may retry.
    KeyUnavailable,
    Key,
    Algorithm,
    Signature,
    Expired,
    NotYetValid,
    Subject,
    Audience,
    Claim,
    /// The client's own date of expiry has passed.
    AccessExpired,
    Role,
}

impl Check {
    /// The value of the metric label `reason`.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Certificate => "certificate",
            Self::UnknownToken => "unknown_token",
            Self::Issuer => "issuer",
            Self::Malformed => "malformed",
            Self::KeyUnavailable => "key_unavailable",
            Self::Key => "key",
            Self::Algorithm => "algorithm",
            Self::Signature => "signature",
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::Subject => "subject",
            Self::Audience => "audience",
            Self::Claim => "claim",
            Self::AccessExpired => "access_expired",
            Self::Role => "role",
        }
    }

    pub(crate) fn failed(self, detail: impl Into<Cow<'static, str>>) -> Rejection {
        Rejection { check: self, detail: detail.into(), caller: None }
    }

    /// What the caller can do about it.
    pub(crate) const fn fix(self) -> &'static str {
        match self {
            Self::Expired => "get a new token from the issuer",
            Self::NotYetValid => "compare the clocks of the issuer and the gateway",
            Self::Audience => {
                "request a token for this ledger's audience; in Keycloak, add an audience mapper \
                 to the client"
            }
            Self::Claim => "request a token with the required scope, role or group",
            Self::AccessExpired => "ask the operators of this ledger for a later date of expiry",
            Self::Role => "use a token that has this role, or ask for it",
            _ => "send Authorization: Bearer TOKEN with a token from the operators of this ledger",
        }
    }
}

/// A failed check and its explanation.
#[derive(Clone, Debug)]
pub(crate) struct Rejection {
    pub(crate) check: Check,
    pub(crate) detail: Cow<'static, str>,
    pub(crate) caller: Option<RejectedCaller>,
}

/// The holder of a genuine credential that has expired, or whose claims give it no rights.
#[derive(Clone, Debug)]
pub(crate) struct RejectedCaller {
    pub(crate) name: Arc<str>,
    pub(crate) person: Option<Arc<Person>>,
}

impl Rejection {
    pub(crate) fn with_caller(self, holder: &Holder) -> Self {
        let caller =
            RejectedCaller { name: Arc::clone(&holder.name), person: holder.person.clone() };
        Self { caller: Some(caller), ..self }
    }
}

/// When each check was last logged.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Mutex<BTreeMap<Check, Instant>>);

impl LogThrottle {
    /// Whether a failure of this check is logged now.
    pub(crate) fn permits(&self, check: Check, now: Instant) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let due = logged.get(&check).is_none_or(|at| now.duration_since(*at) >= LOG_INTERVAL);
        if due {
            logged.insert(check, now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_failures_of_one_check_do_not_hide_another_check() {
        let (throttle, now) = (LogThrottle::default(), Instant::now());
        assert!(throttle.permits(Check::Missing, now));
        assert!(!throttle.permits(Check::Missing, now + LOG_INTERVAL / 2));
        assert!(throttle.permits(Check::Audience, now));
        assert!(throttle.permits(Check::Missing, now + LOG_INTERVAL));
    }
}
