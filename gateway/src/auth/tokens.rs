//! The callers of port 8080, what they may do, and under which topics. A caller is known by a bearer
//! token of the file, by a token of an OpenID provider, or by a certificate.
//!
//! The rule: the file holds hashes of tokens, so that whoever reads it cannot call the API. A token
//! is compared by its hash, so that the time of a comparison says nothing about the token.
//!
//! ```toml
//! [[token]]
//! name = "billing"
//! sha256 = "…"                  # printf %s "$TOKEN" | sha256sum
//! roles = ["submit", "read"]
//! topics = ["invoices"]         # every topic, if this line and the next are left out
//! topic_prefixes = ["billing/"]
//! expires_at = 2027-03-01       # never, if this line is left out
//!
//! [[oidc]]
//! issuer = "https://login.example.com"
//! audience = "ledger"
//! claims = { groups = "auditors" }   # every token of the issuer, if this line is left out
//! roles = ["read"]
//!
//! [[certificate]]
//! name = "shop"
//! dns = "shop.example.com"      # a name in the client's certificate
//! roles = ["submit"]
//! ```

use super::{
    certificates::Certificates,
    claims::Rules,
    credential::{CredentialId, parse_expiry},
    oidc::Provider,
    principal::{Holder, Role},
    retiring::Retiring,
    sign_in::SignIn,
    topics::{TopicClaim, grant},
};
use anyhow::{Context, Error, Result, anyhow, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use cretoai_args::encoding::decode_text;
use serde::Deserialize;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::Instant,
};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    /// PEM certificates of the authorities that sign clients' certificates.
    authorities: Option<String>,
    token: Vec<TokenEntry>,
    oidc: Vec<ProviderEntry>,
    certificate: Vec<CertificateEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenEntry {
    name: String,
    sha256: String,
    /// The tokens that are being replaced, and stay valid under the same name.
    #[serde(default, deserialize_with = "one_or_many")]
    previous_sha256: Vec<String>,
    expires_at: Option<toml::Value>,
    roles: BTreeSet<Role>,
    topics: Option<BTreeSet<String>>,
    topic_prefixes: Option<BTreeSet<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProviderEntry {
    issuer: String,
    audience: String,
    /// The claim that names the audience, if it is not `aud`.
    audience_claim: Option<String>,
    #[serde(default)]
    claims: toml::Table,
    /// Confirms that every customer of a shared issuer is meant to be admitted.
    #[serde(default)]
    allow_any_subject: bool,
    authorities: Option<String>,
    roles: BTreeSet<Role>,
    topics: Option<BTreeSet<String>>,
    topic_prefixes: Option<BTreeSet<String>>,
    topic_claim: Option<String>,
    topic_template: Option<String>,
    name_claim: Option<String>,
    sign_in: Option<SignIn>,
    expires_at: Option<toml::Value>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CertificateEntry {
    name: String,
    dns: String,
    expires_at: Option<toml::Value>,
    roles: BTreeSet<Role>,
    topics: Option<BTreeSet<String>>,
    topic_prefixes: Option<BTreeSet<String>>,
}

fn one_or_many<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a hash, or a list of hashes")]
    enum Hashes {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Hashes::deserialize(from)? {
        Hashes::One(hash) => vec![hash],
        Hashes::Many(hashes) => hashes,
    })
}

/// All callers that are known.
#[derive(Debug)]
pub(crate) struct Tokens {
    /// The holders of the file's own tokens, by hash.
    hashes: HashMap<Vec<u8>, Holder>,
    /// Those of the tokens that are being replaced.
    pub(crate) retiring: Retiring,
    pub(crate) providers: Vec<Provider>,
    pub(crate) certificates: Certificates,
}

/// The fault in the file, with its line. The whole error prints that line, and its message may
/// quote a value. Either may be a token that somebody wrote in place of its hash.
fn fault(text: &str, error: &toml::de::Error) -> Error {
    let before = error.span().and_then(|at| text.get(..at.start)).unwrap_or_default();
    let line = before.matches('\n').count() + 1;
    // Text that was pasted from a web page or a word processor has look-alike characters.
    let pasted = text.lines().nth(line - 1).unwrap_or_default();
    let hint = if pasted.contains('\u{a0}') {
        "; the line has a non-breaking space"
    } else if pasted.contains(['“', '”', '‘', '’']) {
        "; the line has typographic quotes"
    } else {
        ""
    };
    let message = error.message();
    match message.split_once('"').zip(message.rsplit_once('"')) {
        Some(((begin, _), (_, end))) => anyhow!("line {line}: {begin}…{end}{hint}"),
        None => anyhow!("line {line}: {message}{hint}"),
    }
}

/// Returns the warnings about a file that is valid, but is probably not what was meant. `names` are
/// those of its tokens and certificates.
fn oddities(text: &str, names: &HashSet<String>) -> Vec<String> {
    let is_own = |name: &&String| name.starts_with("creto.") || *name == cretoai_entry::ANONYMOUS;
    let renames = BTreeSet::from_iter(names.iter().filter(is_own)).into_iter().map(|name| {
        format!("entries of {name:?} cannot be told from those that Creto names so; rename it")
    });
    let empty = text.trim().is_empty().then(|| {
        "a tokens file is empty, which revokes all its tokens; if a script is still writing it, \
         let that write another file and rename it"
            .to_owned()
    });
    empty.into_iter().chain(renames).collect()
}

impl Tokens {
    /// Reads the tokens file, and adds the bearer tokens of further files.
    pub(crate) fn parse(files: &[Vec<u8>]) -> Result<Self> {
        let (first, more) = files.split_first().context("there is no tokens file")?;
        let mut tokens = Self::parse_file(first)?;
        for file in more {
            let more = Self::parse_file(file)?;
            ensure!(
                more.providers.is_empty() && more.certificates.authorities.is_none(),
                "--extra-tokens takes only [[token]] entries"
            );
            tokens.hashes.extend(more.hashes);
            tokens.retiring.extend(more.retiring);
        }
        Ok(tokens)
    }

    /// The file's own tokens, each with its holder.
    pub(crate) fn own(&self) -> impl Iterator<Item = (CredentialId, &Holder)> {
        self.hashes.iter().map(|(hash, holder)| (CredentialId::from_hash(hash), holder))
    }

    fn parse_file(file: &[u8]) -> Result<Self> {
        let text = decode_text(file)?;
        let file: File = toml::from_str(&text).map_err(|error| fault(&text, &error))?;
        let (mut names, mut hashes) = (HashSet::new(), HashMap::new());
        let mut retiring = Retiring::default();
        let mut is_new = |name: &str| {
            ensure!(
                (1..=64).contains(&name.len()) && names.insert(name.to_owned()),
                "name {name:?} is empty, has more than 64 bytes, or is there twice"
            );
            Ok(())
        };
        for entry in file.token {
            let TokenEntry {
                name,
                sha256,
                previous_sha256,
                expires_at,
                roles,
                topics,
                topic_prefixes,
            } = entry;
            is_new(&name)?;
            let topics = grant(&name, topics, topic_prefixes)?;
            let holder = Holder::new(&name, roles, topics, parse_expiry(&name, expires_at)?)?;
            for (index, sha256) in [sha256].into_iter().chain(previous_sha256).enumerate() {
                let hash = hex::decode(&sha256).ok().filter(|hash| hash.len() == 32);
                let hash = hash.with_context(|| {
                    format!(
                        "sha256 of token {name:?} is not 64 hexadecimal digits; make them with: \
                         printf %s \"$TOKEN\" | sha256sum"
                    )
                })?;
                if index > 0 {
                    retiring.add(hash.clone(), &name);
                }
                let other = hashes.insert(hash, holder.clone());
                ensure!(other.is_none(), "token {name:?} has the sha256 of another one");
            }
        }
        let providers = file.oidc.into_iter().map(|entry| {
            let ProviderEntry {
                issuer,
                audience,
                audience_claim,
                claims,
                allow_any_subject,
                authorities,
                roles,
                topics,
                topic_prefixes,
                topic_claim,
                topic_template,
                name_claim,
                sign_in,
                expires_at,
            } = entry;
            ensure!(
                issuer.starts_with("https://") && !audience.is_empty(),
                "issuer {issuer:?} of audience {audience:?}: both are needed, and the issuer \
                 begins with https://"
            );
            let claims = Rules::parse(&claims).with_context(|| format!("issuer {issuer:?}"))?;
            if !allow_any_subject {
                claims.check_shared_issuer(&issuer)?;
            }
            let topic_claim = TopicClaim::parse(topic_claim, topic_template.as_deref())
                .with_context(|| format!("issuer {issuer:?}"))?;
            ensure!(
                name_claim.as_deref() != Some(""),
                "issuer {issuer:?}: name_claim is empty; name a claim, such as \"email\""
            );
            sign_in
                .iter()
                .try_for_each(SignIn::check)
                .with_context(|| format!("issuer {issuer:?}"))?;
            // A claim restricts an entry even if it names no topics itself.
            let topics = topics.or_else(|| topic_claim.as_ref().map(|_| BTreeSet::new()));
            let topics = grant(&issuer, topics, topic_prefixes)?;
            let rights = Holder::new(&issuer, roles, topics, parse_expiry(&issuer, expires_at)?)?;
            Ok(Provider {
                issuer,
                audience,
                audience_claim,
                claims,
                authorities,
                rights,
                topic_claim,
                name_claim,
                sign_in,
            })
        });
        let providers = providers.collect::<Result<_>>()?;
        let certificates = file.certificate.into_iter().map(|entry| {
            is_new(&entry.name)?;
            let topics = grant(&entry.name, entry.topics, entry.topic_prefixes)?;
            let expires_at = parse_expiry(&entry.name, entry.expires_at)?;
            Ok((entry.dns, Holder::new(&entry.name, entry.roles, topics, expires_at)?))
        });
        let certificates = certificates.collect::<Result<_>>()?;
        let certificates = Certificates::new(file.authorities.as_deref(), certificates)?;
        for warning in oddities(&text, &names) {
            tracing::warn!("{warning}");
        }
        Ok(Self { hashes, retiring, providers, certificates })
    }

    /// The holder of one of the file's own tokens.
    pub(crate) fn holder(&self, token: &str) -> Option<&Holder> {
        let hash = digest(&SHA256, token.as_bytes());
        let hash: &[u8] = hash.as_ref();
        self.retiring.record_use(hash, Instant::now);
        self.hashes.get(hash)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    // printf %s secret | sha256sum
    const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

    fn parse(text: &str) -> Result<Tokens> {
        Tokens::parse(&[text.as_bytes().to_vec()])
    }

    #[test]
    fn a_token_is_known_by_its_hash_alone() {
        let text = format!(
            "[[token]]\nname = 'a'\nsha256 = '{HASH}'\nroles = ['submit']\ntopics = ['orders']\n"
        );
        let tokens = parse(&text).unwrap();
        let holder = tokens.holder("secret").unwrap();
        assert_eq!((&*holder.name, &holder.roles), ("a", &BTreeSet::from([Role::Submit])));
        assert!(holder.topics.as_ref().unwrap().permits(Some("orders")));
        for other in ["", "Secret", "secret ", HASH] {
            assert!(tokens.holder(other).is_none(), "{other:?}");
        }
        assert!(parse("").unwrap().holder("").is_none());
    }

    #[test]
    fn empty_file_and_the_names_of_cretos_own_senders_get_a_warning() {
        let names = |all: &[&str]| all.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(oddities(" \n", &names(&[])).len(), 1);
        assert_eq!(oddities("# Nobody is admitted.", &names(&[])).len(), 0);
        let all = names(&["creto.gateway", "creto.resubmit", "anonymous", "cretonne", "shop"]);
        assert_eq!(oddities("[[token]]", &all).len(), 3);
    }

    #[test]
    fn previous_token_keeps_its_name_during_a_rotation() {
        let new = cretoai_entry::sha256(b"new");
        let text = format!(
            "[[token]]\nname='a'\nsha256='{new}'\nprevious_sha256='{HASH}'\nroles=['submit']"
        );
        let tokens = parse(&text).unwrap();
        for (token, in_use) in [("new", false), ("secret", true)] {
            assert_eq!(&*tokens.holder(token).unwrap().name, "a");
            assert_eq!(tokens.retiring.usage(Instant::now()), [("a", in_use)].into());
        }
        let later = Instant::now() + std::time::Duration::from_secs(301);
        assert_eq!(tokens.retiring.usage(later), [("a", false)].into());
    }

    #[test]
    fn file_saved_by_windows_is_read() {
        let text = format!(
            "\u{feff}[[token]]\r\nname = 'a'\r\nsha256 = '{}'\r\nroles = ['read']\r\n",
            HASH.to_uppercase()
        );
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [text.into_bytes(), utf16] {
            assert!(Tokens::parse(&[file]).unwrap().holder("secret").is_some());
        }
    }

    #[test]
    fn shared_issuer_needs_an_identifying_claim_or_a_confirmation() {
        let entry = "[[oidc]]\nissuer = 'https://gitlab.com'\naudience = 'a'\nroles = ['read']";
        let error = parse(entry).unwrap_err().to_string();
        assert!(error.contains("project_id") && error.contains("allow_any_subject"), "{error}");

        for line in ["claims = { project_id = 7 }", "allow_any_subject = true"] {
            assert_eq!(parse(&format!("{entry}\n{line}")).unwrap().providers.len(), 1, "{line}");
        }
    }

    #[test]
    fn sign_in_takes_no_secret_and_no_parameter_of_the_flow() {
        let entry = "[[oidc]]\nissuer = 'https://a.example'\naudience = 'a'\nroles = ['read']";
        for (table, words) in [
            ("client_id = ''", "client_id"),
            ("client_id = 'a', scope = 'openid,email'", "openid"),
            ("client_id = 'a', client_secret = 'x'", "client_secret"),
            ("client_id = 'a', parameters = { client_secret = 'x' }", "client_secret"),
            ("client_id = 'a', parameters = { redirect_uri = 'x' }", "redirect_uri"),
        ] {
            let error = parse(&format!("{entry}\nsign_in = {{ {table} }}")).unwrap_err();
            assert!(format!("{error:#}").contains(words), "{table}: {error:#}");
        }
    }

    #[test]
    fn a_file_without_meaning_is_refused_with_the_fix() {
        let entry = |line: &str| {
            let lines = ["name = 'a'", &format!("sha256 = '{HASH}'"), "roles = ['read']"];
            let key = line.split(' ').next().unwrap();
            let kept = lines.iter().filter(|kept| !kept.starts_with(key)).copied();
            let all: Vec<&str> = kept.chain([line]).collect();
            format!("[[token]]\n{}\n", all.join("\n"))
        };
        for (line, words) in [
            ("sha256 = 'secret'", "sha256sum"),
            ("roles = []", "submit, read or extract"),
            ("roles = ['admin']", "admin"),
            ("topics = ['']", "topic"),
            ("topic_prefixes = ['tenant-*']", "has a *"),
            ("topic_prefixes = ['c']", "reserved"),
            ("topic_claim = 'tenant'", "topic_claim"),
            ("token = 'secret'", "token"),
            ("name = ''", "empty"),
            ("name =\u{a0}'a'", "non-breaking space"),
            ("name = “a”", "typographic quotes"),
        ] {
            let error = format!("{:#}", parse(&entry(line)).unwrap_err());
            assert!(error.contains(words) && !error.contains("secret"), "{line}: {error}");
        }
        let error = parse("\ntoken = 'secret'").unwrap_err().to_string();
        assert!(error.starts_with("line 2: ") && !error.contains("secret"), "{error}");
        let twice = entry("roles = ['read']").repeat(2);
        assert!(parse(&twice).unwrap_err().to_string().contains("twice"));
    }
}
