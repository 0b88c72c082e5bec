//! The checks of port 8080: what each caller may do, and how often.

use super::{
    access_log::Access,
    access_record::AccessRecord,
    cors::Cors,
    credential::CredentialId,
    entry_queue::{ACCESS_TOPIC, ADMIN_TOPIC},
    oidc::Keys,
    principal::{Holder, Role},
    redaction::Redaction,
    refused_writes::RefusedWrites,
    rejection::{Check, LogThrottle, Rejection},
    tokens::Tokens,
};
use crate::{
    fence::Fence,
    kept::Kept,
    metrics::Metrics,
    rate_limit::{BatchCharge, IntakeAccount, RateKey, Rates},
};
use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_control::api::decode_base64;
use cretoai_http_api::{
    ACCEPT_BEHIND, AccessCheck, ApiError, Layered, PartlyAccepted, RequestCounter, ReservedTopics,
    Sender, SignInProviders, TopicGrant, WritingClients, history::HistoryRange, is_hec_probe,
    is_intake_path, is_posted_read, restore_topic_path, rewrite_posted_read,
};
use cretoai_serve::{Caller, PeerCertificate};
use jiff::Timestamp;
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

const UNSAVED_KEY_RETRY_MS: u64 = 2_000;
/// While the access record is on, no caller writes these, and only one that names them reads them.
const RECORD_TOPICS: &[&str] = &[ACCESS_TOPIC, ADMIN_TOPIC];

/// The checks that every request has to pass.
pub(crate) struct Guard {
    /// Without tokens every caller is anonymous.
    pub(crate) tokens: Option<Arc<Kept<Tokens>>>,
    /// Whether callers without credentials are admitted beside those of `tokens`.
    pub(crate) anonymous: bool,
    /// The keys of the providers that the tokens' file names.
    pub(crate) keys: Arc<Keys>,
    pub(crate) rates: Option<Arc<Rates>>,
    pub(crate) cors: Option<Cors>,
    pub(crate) fence: Option<Arc<Fence>>,
    /// The command that saves the backup key, while no copy of that key exists elsewhere.
    pub(crate) unsaved_key: Option<String>,
    pub(crate) access_log: bool,
    pub(crate) access_record: Option<Arc<AccessRecord>>,
    pub(crate) refused_writes: RefusedWrites,
    pub(crate) redaction: Redaction,
    pub(crate) log_throttle: LogThrottle,
    pub(crate) metrics: Arc<Metrics>,
    /// Whether the gateway was told to stop.
    pub(crate) stopping: Arc<AtomicBool>,
}

/// The contract itself is no secret, and the page at `/` asks its reader for a token.
fn is_open(path: &str) -> bool {
    matches!(path, "/" | "/openapi.json" | "/docs")
        || path.starts_with("/docs/")
        || path.starts_with("/page/")
}

/// What a caller shows of itself. A token comes first.
enum Shown {
    Token(String),
    Certificate(PeerCertificate),
}

impl Shown {
    fn of(request: &Request) -> Option<Self> {
        if let Some(token) = token(request) {
            return Some(Self::Token(token));
        }
        request.extensions().get::<PeerCertificate>().cloned().map(Self::Certificate)
    }

    fn id(&self) -> CredentialId {
        match self {
            Self::Token(token) => CredentialId::of(token.as_bytes()),
            Self::Certificate(certificate) => CredentialId::of(&certificate.0),
        }
    }
}

fn no_address() -> Caller {
    Caller::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED))
}

/// The address of a request's caller. Only a router without a port has none.
fn address(request: &Request) -> Caller {
    request.extensions().get::<Caller>().copied().unwrap_or_else(no_address)
}

/// The token in any scheme that shippers offer. No challenge names Basic, so browsers never attach
/// it to the requests of other sites.
fn token(request: &Request) -> Option<String> {
    let value = request.headers().get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" | "splunk" => Some(token.trim().to_owned()),
        // A client with a certificate may send Basic credentials that are meant for a proxy.
        "basic" if request.extensions().get::<PeerCertificate>().is_none() => {
            let pair = String::from_utf8(decode_base64(token.trim())?).ok()?;
            let (user, password) = pair.trim_end().split_once(':')?;
            Some(if password.is_empty() { user } else { password }.to_owned())
        }
        _ => None,
    }
}

fn no_token() -> Rejection {
    Check::Missing.failed("the request has no bearer token")
}

impl Guard {
    /// The caller, if the token or certificate that it shows is valid now.
    fn holder(&self, shown: &Shown) -> Result<Holder, Rejection> {
        let holder = self.identify(shown)?;
        match holder.expires_at {
            Some(time) if holder.has_expired(Timestamp::now()) => {
                let detail = format!("the access of {:?} expired at {time}", &*holder.name);
                Err(Check::AccessExpired.failed(detail).with_caller(&holder))
            }
            _ => Ok(holder),
        }
    }

    /// The caller, if the token or certificate that it shows is known.
    fn identify(&self, shown: &Shown) -> Result<Holder, Rejection> {
        let tokens = self.tokens.as_ref().ok_or_else(no_token)?.get();
        match shown {
            Shown::Token(token) => match tokens.holder(token) {
                Some(own) => Ok(own.clone()),
                None => self.keys.holder(&tokens.providers, token),
            },
            Shown::Certificate(shown) => {
                tokens.certificates.holder(&shown.0).cloned().ok_or_else(|| {
                    Check::Certificate.failed(
                        "no DNS name of the client certificate is configured here, and the \
                         request has no bearer token",
                    )
                })
            }
        }
    }

    /// Counts and logs a rejection, and turns it into the response.
    fn reject(&self, request: &mut Request, rejection: Rejection) -> ApiError {
        let Rejection { check, detail, caller } = rejection;
        if let Some(caller) = caller {
            request.extensions_mut().insert(caller);
        }
        self.metrics.auth_failed(check.label());
        if self.log_throttle.permits(check, Instant::now()) {
            let client = IpAddr::from(address(request));
            tracing::warn!(reason = check.label(), %client, "request rejected: {detail}");
        }
        let error = match check {
            Check::KeyUnavailable => return ApiError::not_ready(&detail),
            Check::Role => ApiError::new(StatusCode::FORBIDDEN, "forbidden_role", detail),
            _ => ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", detail)
                .header(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
        };
        error.field("Authorization").fix(check.fix())
    }

    /// Whether a request is admitted without credentials. Wrong credentials never count as none,
    /// so that a writer notices a revoked or mistyped token.
    fn is_anonymous(&self, request: &Request) -> bool {
        let has_credentials = request.headers().contains_key(header::AUTHORIZATION)
            || request.extensions().get::<PeerCertificate>().is_some();
        self.tokens.is_none() || (self.anonymous && !has_credentials)
    }

    /// The grant of a caller that is not limited to some topics, and acts in this role.
    fn default_grant(&self, role: Role) -> Option<TopicGrant> {
        let hides_record = self.access_record.is_some() && role != Role::Submit;
        hides_record.then_some(TopicGrant::AllExcept(RECORD_TOPICS))
    }

    /// Returns the response to a write while the ledger must take none.
    fn write_refusal(&self, method: &Method) -> Option<ApiError> {
        if method.is_safe() {
            return None;
        }
        let Some(command) = &self.unsaved_key else {
            return self.fence.as_ref()?.refusal(method);
        };

        let detail = format!("this ledger takes no writes until `{command}` has saved its key");
        let error = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "key_not_saved", detail);
        let fix = "keep the event, and send it again once the ledger's owner has run that command";
        Some(error.fix(fix).retry_after_ms(UNSAVED_KEY_RETRY_MS))
    }

    /// Applies the rate limit, or leaves that to the admission queue for an intake request.
    fn limit_rate(&self, request: &mut Request, holder: Option<&Holder>) -> Result<(), ApiError> {
        let (is_read, path) = (request.method().is_safe(), request.uri().path());
        // The explorer loads some sixty files at once, and a browser retries none of them.
        let Some(rates) = self.rates.as_ref().filter(|_| !(is_read && is_open(path))) else {
            return Ok(());
        };
        let who = match holder {
            Some(holder) => RateKey::Holder(Arc::clone(&holder.name)),
            // A caller with a wrong token is counted like one without a token.
            None => RateKey::Address(address(request)),
        };
        let (now, exceeded) = (Instant::now(), |wait| rates.exceeded(wait));
        if is_intake_path(path) && (holder.is_some() || self.is_anonymous(request)) {
            let account = IntakeAccount::open(Arc::clone(rates), who, now).map_err(exceeded)?;
            request.extensions_mut().insert(Arc::new(account));
            return Ok(());
        }
        rates.take(&who, is_read, now).map_err(exceeded)?;
        let charge = Arc::new(BatchCharge::new(Arc::clone(rates), who));
        request.extensions_mut().insert(Arc::clone(&charge));
        request.extensions_mut().insert(RequestCounter(Arc::new(move |more| charge.add(more))));
        Ok(())
    }

    /// Lets a request in, with the topics that its caller may use.
    fn admit(self: &Arc<Self>, request: &mut Request) -> Result<(), ApiError> {
        let shown = Shown::of(request);
        let holder = shown.as_ref().map(|shown| self.holder(shown));
        if let Some(shown) = &shown {
            request.extensions_mut().insert(shown.id());
        }
        if let Some(Ok(holder)) = &holder {
            request.extensions_mut().insert(Sender(Arc::clone(&holder.name)));
            if let Some(person) = &holder.person {
                request.extensions_mut().insert(Arc::clone(person));
            }
        }
        self.limit_rate(request, holder.as_ref().and_then(|holder| holder.as_ref().ok()))?;
        if let Some(tokens) = &self.tokens
            && SignInProviders::apply_to(request.uri().path())
        {
            request.extensions_mut().insert(self.keys.sign_in_providers(&tokens.get().providers));
        }
        if let Some(tokens) = &self.tokens
            && matches!(holder, Some(Ok(_)))
            && request.uri().path() == "/v1/sources"
        {
            let clients = self.refused_writes.clients(&tokens.get());
            let access_topic = self.access_record.as_ref().map(|_| ACCESS_TOPIC);
            request.extensions_mut().insert(WritingClients { clients, access_topic });
        }
        let path = request.uri().path();
        if is_open(path) || is_hec_probe(request.method(), path) {
            return Ok(());
        }
        let roles = Role::permitting(request.method(), path);
        if self.is_anonymous(request) {
            if let Some(grant) = roles.first().and_then(|role| self.default_grant(*role)) {
                request.extensions_mut().insert(grant);
            }
            return Ok(());
        }
        let Some((holder, shown)) = holder.zip(shown) else {
            return Err(self.reject(request, no_token()));
        };
        let holder = holder.map_err(|rejection| self.reject(request, rejection))?;
        let Some(&role) = roles.iter().find(|role| holder.roles.contains(role)) else {
            let word = roles.first().map_or("", |role| role.as_str());
            let detail = format!("{:?} does not have the role {word}", &*holder.name);
            return Err(self.reject(request, Check::Role.failed(detail)));
        };
        // A token in debt gets one share of the intake's memory for all its addresses. Otherwise
        // four of its hosts could fill that memory with requests that only wait for its rate limit.
        let account = request.extensions().get::<Arc<IntakeAccount>>();
        let is_in_debt = account.is_some_and(|account| account.is_in_debt);
        let charged = holder.at(if is_in_debt { no_address() } else { address(request) });
        request.extensions_mut().insert(charged);
        // Only streams check their rights again, and writes are most requests.
        if role != Role::Submit {
            let (guard, topics) = (Arc::clone(self), holder.topics.clone());
            request.extensions_mut().insert(AccessCheck(Arc::new(move || {
                let now = guard.holder(&shown);
                now.is_ok_and(|now| now.roles.contains(&role) && now.topics == topics)
            })));
        }
        if let Some(grant) = holder.topics.or_else(|| self.default_grant(role)) {
            let is_confined = matches!(grant, TopicGrant::Only { .. });
            request.extensions_mut().insert(grant);
            // The end of a scan's page tells how many entries of all topics its records have.
            if is_confined && request.uri().path() == "/v1/scan" {
                let detail = "a caller that is limited to some topics may not scan";
                return Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden_topic", detail)
                    .fix("use GET /v1/entries or GET /v1/counts"));
            }
        }
        Ok(())
    }
}

/// `form_error` is the reason why the body of a posted read is unusable. A caller without the right
/// to read is told that instead.
async fn admit_and_serve(
    guard: &Arc<Guard>,
    api: Layered,
    mut request: Request,
    form_error: Option<ApiError>,
) -> Response {
    let client = address(&request).into();
    let (admitted, record) = (guard.admit(&mut request), guard.access_record.as_deref());
    let is_wanted = guard.access_log || record.is_some() || guard.tokens.is_some();
    let mut access = is_wanted.then(|| Access::of(&request, client)).flatten();
    if let Some((record, access)) = record.zip(access.as_mut()) {
        record.name_revoked_caller(access);
    }
    let recorded = record.zip(access.as_ref());
    if let Some((_, access)) = recorded {
        request.extensions_mut().insert(ReservedTopics(RECORD_TOPICS));
        request.extensions_mut().insert(access.resolved.clone());
    }
    let uncached =
        |error: ApiError| error.header(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let is_admitted = admitted.is_ok();
    let charge = request.extensions_mut().remove::<Arc<BatchCharge>>();
    let account = request.extensions().get::<Arc<IntakeAccount>>().cloned();
    let write_refusal = || guard.write_refusal(request.method());
    let refusal = admitted.err().or(form_error).or_else(write_refusal);
    let write = recorded.filter(|(_, access)| refusal.is_none() && access.is_write());
    let write = write.map(|(record, access)| record.begin_write(access));
    let mut response = match refusal {
        None => api.handle(request).await,
        Some(error) => {
            let error = uncached(error);
            if is_intake_path(request.uri().path()) {
                guard.metrics.intake.reject(&request, error)
            } else {
                error.into_response()
            }
        }
    };
    let is_partial = response.extensions().get::<PartlyAccepted>().is_some();
    if let Some(charge) = charge.filter(|_| !response.status().is_success() && !is_partial) {
        charge.refund();
    }
    if let Some(account) = account {
        account.close(Instant::now());
    }
    if let Some(access) = &access {
        guard.refused_writes.note(access, response.status());
    }
    if let Some(write) = write {
        write.finish(&response);
    }
    // Boxed, so that the future of every other request stays small.
    if let Some((record, access)) = recorded
        && let Err(error) = Box::pin(record.record(access, is_admitted, response.status())).await
    {
        response = uncached(error).into_response();
    }
    if let Some(access) = access.as_ref().filter(|_| guard.access_log) {
        access.log(response.status(), guard.redaction);
    }
    response
}

/// The layer around the router.
pub(crate) async fn guard(guard: Arc<Guard>, api: Layered, mut request: Request) -> Response {
    let began = Instant::now();
    restore_topic_path(&mut request);
    // With these, a gateway lets its nodes respond although they may be behind. No client may.
    request.headers_mut().remove(ACCEPT_BEHIND);
    request.headers_mut().remove(HistoryRange::VALID_UNTIL);
    let form_error = if is_posted_read(request.method(), request.uri().path()) {
        // Boxed, so that the future of every other request stays small.
        Box::pin(rewrite_posted_read(&mut request)).await.err()
    } else {
        None
    };
    let origin = guard.cors.as_ref().map(|cors| cors.allowed_origin(&request));
    let preflight = guard.cors.as_ref().and_then(|cors| cors.preflight(&request));
    let is_write = request.method() == Method::POST;
    let mut response = match preflight {
        Some(response) => response,
        None => admit_and_serve(&guard, api, request, form_error).await,
    };
    if let Some(origin) = origin {
        Cors::decorate(response.headers_mut(), origin);
    }
    if guard.tokens.is_some() {
        // A browser would otherwise give what it keeps for one token to a reader without it.
        response.headers_mut().append(header::VARY, HeaderValue::from_static("Authorization"));
    }
    if guard.stopping.load(Ordering::Relaxed) {
        // The port would close under a later request on this connection.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    guard.metrics.answered(response.status(), is_write, began.elapsed());
    response
}
