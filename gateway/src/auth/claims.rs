//! Rules on the claims of a JWT, as written in the `claims` table of an `[[oidc]]` entry.
//!
//! A token has to satisfy every rule. Values are compared as text, because providers differ in
//! whether they send `true` or `"true"`, `42` or `"42"`.

use anyhow::{Result, bail, ensure};
use serde_json::{Map, Value, json};

/// The claims of a token (RFC 7519).
pub(crate) type Claims = Map<String, Value>;

/// Issuers that sign tokens for all their customers, each with the claims that identify a customer.
const SHARED_ISSUERS: &[(&str, &str)] = &[
    (
        "https://token.actions.githubusercontent.com",
        "repository_id repository_owner_id repository repository_owner enterprise enterprise_id \
         workflow_ref actor actor_id sub",
    ),
    (
        "https://gitlab.com",
        "project_id namespace_id project_path namespace_path user_id user_login user_email email \
         groups groups_direct sub",
    ),
    (
        "https://accounts.google.com",
        "email hd google.compute_engine.project_id google.compute_engine.project_number sub",
    ),
    ("https://agent.buildkite.com", "organization_id organization_slug pipeline_id sub"),
    (
        "https://app.terraform.io",
        "terraform_organization_id terraform_organization_name terraform_project_id \
         terraform_workspace_id terraform_full_workspace sub",
    ),
    ("https://oidc.vercel.com", "owner_id owner project_id sub"),
    ("https://appleid.apple.com", "email sub"),
    // Personal Microsoft accounts.
    (
        "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0",
        "oid email sub",
    ),
];

/// Pairs of a dotted claim path and a value that the claim has to equal or contain.
#[derive(Debug, Default)]
pub(crate) struct Rules(Vec<(String, String)>);

impl Rules {
    /// A nested table extends the path. A list requires each of its values.
    pub(crate) fn parse(table: &toml::Table) -> Result<Self> {
        let mut rules = Self::default();
        table.iter().try_for_each(|(name, value)| rules.add(name, value))?;
        Ok(rules)
    }

    fn add(&mut self, path: &str, value: &toml::Value) -> Result<()> {
        let before = self.0.len();
        let mut require = |value: String| self.0.push((path.to_owned(), value));
        match value {
            toml::Value::String(text) => require(text.clone()),
            toml::Value::Boolean(flag) => require(flag.to_string()),
            toml::Value::Integer(number) => require(number.to_string()),
            toml::Value::Float(number) => require(number.to_string()),
            toml::Value::Array(values) => values.iter().try_for_each(|one| self.add(path, one))?,
            toml::Value::Table(table) => {
                table
                    .iter()
                    .try_for_each(|(name, one)| self.add(&format!("{path}.{name}"), one))?;
            }
            toml::Value::Datetime(_) => bail!("claim {path:?} is a TOML date; put it in quotes"),
        }
        ensure!(
            self.0.len() > before,
            "claim {path:?} is empty and would match every token; give it a value or remove it"
        );
        Ok(())
    }

    /// Lists the rules for the access record.
    pub(crate) fn to_json(&self) -> Value {
        self.0.iter().map(|(path, value)| json!({"claim": path, "value": value})).collect()
    }

    /// Explains the first rule that the claims violate.
    pub(crate) fn violation(&self, claims: &Claims) -> Option<String> {
        self.0.iter().find_map(|(path, expected)| match resolve(claims, path) {
            None => Some(format!("the token lacks the required claim {path:?}")),
            Some(claim) if matches(path, claim, expected) => None,
            Some(_) => Some(format!("the token's claim {path:?} lacks the required value")),
        })
    }

    /// Fails if these rules admit other customers of a shared issuer. A rule on a branch name or on
    /// `email_verified` does not exclude them.
    pub(crate) fn check_shared_issuer(&self, issuer: &str) -> Result<()> {
        let base = issuer.trim_end_matches('/');
        let shared = SHARED_ISSUERS.iter().find(|(url, _)| url.eq_ignore_ascii_case(base));
        let Some((_, names)) = shared else {
            return Ok(());
        };

        let names: Vec<&str> = names.split(' ').collect();
        ensure!(
            self.0.iter().any(|(path, _)| names.contains(&path.as_str())),
            "an [[oidc]] entry admits every customer of {issuer}; require one of the claims {}, \
             or set allow_any_subject = true",
            names.join(", ")
        );
        Ok(())
    }
}

/// The claim at a dotted path. Names may contain dots themselves (`kubernetes.io`, or a URL), and
/// the longest name wins.
fn resolve<'a>(claims: &'a Claims, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        path.rmatch_indices('.').find_map(|(at, _)| {
            resolve(claims.get(path.get(..at)?)?.as_object()?, path.get(at + 1..)?)
        })
    })
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) if number.is_f64() => Some(number.as_f64()?.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The elements of a list, or the value itself.
pub(crate) fn elements(claim: &Value) -> &[Value] {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice)
}

/// The strings and integers in the claim at a dotted path.
pub(crate) fn values<'a>(claims: &'a Claims, path: &str) -> impl Iterator<Item = String> + use<'a> {
    let is_name = |value: &&Value| value.is_string() || value.is_i64() || value.is_u64();
    resolve(claims, path).into_iter().flat_map(elements).filter(is_name).filter_map(scalar)
}

fn matches(path: &str, claim: &Value, expected: &str) -> bool {
    let values: Vec<String> = elements(claim).iter().filter_map(scalar).collect();
    if values.iter().any(|value| value == expected) {
        return true;
    }
    // Scopes are separated by spaces (RFC 6749, section 3.3).
    let granted = |scope: &str| values.iter().any(|value| value.split(' ').any(|s| s == scope));
    matches!(path, "scope" | "scp")
        && !expected.trim().is_empty()
        && expected.split_whitespace().all(granted)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    fn rules(text: &str) -> Result<Rules> {
        Rules::parse(&toml::from_str(text).unwrap())
    }

    #[test]
    fn rules_match_paths_scalars_and_scopes_and_nothing_similar() {
        let claims = json!({
            "realm_access": { "roles": ["auditor", "staff"] },
            "https://example.com/roles": ["admin"],
            "kubernetes.io": { "serviceaccount": { "name": "shop" } },
            "a.b": "top", "a": { "b": "nested" },
            "email_verified": true, "phone_verified": "true", "locked": false,
            "level": 2, "ratio": 3.0, "owner_id": "65", "none": null,
            "scope": "openid profile ledger:write", "scp": ["read", "write"],
            "name": "Ada Lovelace",
        });
        for (rule, expected) in [
            ("'realm_access.roles' = 'auditor'", true),
            ("realm_access.roles = 'auditor'", true),
            ("realm_access = { roles = ['auditor', 'staff'] }", true),
            ("realm_access = { roles = ['auditor', 'admin'] }", false),
            ("realm_access = 'auditor'", false),
            ("roles = 'auditor'", false),
            ("'https://example.com/roles' = 'admin'", true),
            ("'kubernetes.io'.serviceaccount.name = 'shop'", true),
            ("'kubernetes.io.serviceaccount.name' = 'shop'", true),
            ("'a.b' = 'top'", true),
            ("'a.b' = 'nested'", false),
            ("email_verified = true", true),
            ("email_verified = 'true'", true),
            ("phone_verified = true", true),
            ("locked = true", false),
            ("absent = false", false),
            ("none = 'null'", false),
            ("level = 2\nratio = 3\nowner_id = 65", true),
            ("level = '2'", true),
            ("level = 20", false),
            ("scope = 'ledger:write'", true),
            ("scope = 'ledger:write openid'", true),
            ("scope = 'ledger:write admin'", false),
            ("scope = 'ledger'", false),
            ("scope = ''", false),
            ("scp = 'write read'", true),
            ("name = 'Ada'", false),
        ] {
            let violation = rules(rule).unwrap().violation(claims.as_object().unwrap());
            assert_eq!(violation.is_none(), expected, "{rule}: {violation:?}");
        }
    }

    #[test]
    fn rule_without_a_value_is_an_error() {
        for rule in ["groups = []", "groups = {}", "groups = { a = [] }", "groups = 2026-01-01"] {
            assert!(rules(rule).unwrap_err().to_string().contains("groups"), "{rule}");
        }
    }

    #[test]
    fn shared_issuer_is_refused_until_a_rule_identifies_the_customer() {
        let github = "https://token.actions.githubusercontent.com";
        for (issuer, rule, is_refused) in [
            (github, "", true),
            (github, "ref = 'refs/heads/main'", true),
            (github, "repository_owner_id = 65", false),
            ("https://token.actions.githubusercontent.com/one-enterprise", "", false),
            ("https://accounts.google.com", "email_verified = true", true),
            ("https://accounts.google.com", "hd = 'example.com'", false),
            ("https://gitlab.com/", "", true),
            ("https://login.example.com", "", false),
        ] {
            let checked = rules(rule).unwrap().check_shared_issuer(issuer);
            assert_eq!(checked.is_err(), is_refused, "{issuer} {rule}");
        }
    }
}
