//! Holds a new grant back until every gateway has the rules that protect what it gives access to.
//!
//! The gateway is the ledger's HTTP API, and a grant is a role or a topic of one of its clients. A
//! topic is a named stream of events. A client has each of its roles on all of its topics, which it
//! lists by name or by prefix. A client with neither list has every topic.
//!
//! The plan applies this module when it writes the clients' tokens. The rules are `digestOnly`,
//! which stores only a digest of each event of a topic, and the access record, which logs reads.
//!
//! Gateways reload their tokens, but get their rules only with a new pod, which may never start.
//! For example, one edit adds a topic with `digestOnly` and a client for it. An old pod would admit
//! that client, and store its events in the clear for good.
//!
//! Below, `before` is the client's last entry: what it has been granted so far, or `None` if it is
//! new. The plan calls `MissingRules::permitted` again in later reconciles, so a withheld grant
//! arrives once the rollout is complete.
//!
//! Invariant: a client never gets less than what both its spec and its last entry allow. So a
//! revocation never waits, and nothing that works stops working.

use crate::resources::intake::{ACCESS_RECORD, DIGEST_TOPICS};
use cretoai_crds::{AccessRecord, ApiClient, Gateway};
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use std::collections::BTreeSet;

/// The role that allows writes.
const SUBMIT: &[&str] = &["submit"];
/// The roles whose requests the access record stores.
const READ: &[&str] = &["read", "extract"];

/// The protective rules of one gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Protection {
    digest_topics: BTreeSet<String>,
    access_record: Option<AccessRecord>,
}

impl Protection {
    /// Returns the rules in a pod's spec, for a gateway that does not report its own.
    pub(crate) fn of_pod(pod: &Pod) -> Self {
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let gateway = containers.filter(|container| container.name == "api");
        let variables =
            Vec::from_iter(gateway.flat_map(|container| container.env.iter().flatten()));
        let value = |name| variables.iter().rfind(|set| set.name == name)?.value.as_deref();
        let topics = value(DIGEST_TOPICS).into_iter().flat_map(str::lines);
        let mode = value(ACCESS_RECORD).and_then(|mode| serde_json::from_value(mode.into()).ok());
        Self { digest_topics: topics.map(str::to_owned).collect(), access_record: mode }
    }
}

/// Ranks the modes of the access record. A gateway with a lower rank than the spec's lacks the
/// rule.
const fn strictness(mode: Option<AccessRecord>) -> u8 {
    match mode {
        None | Some(AccessRecord::Off) => 0,
        Some(AccessRecord::BestEffort) => 1,
        Some(AccessRecord::Required) => 2,
    }
}

/// The rules of the spec that some gateways lack.
#[derive(Debug, Default)]
pub(crate) struct MissingRules {
    digest_topics: BTreeSet<String>,
    lacks_access_record: bool,
    /// The names of those gateways.
    pods: Vec<String>,
}

fn has_role(client: &ApiClient, roles: &[&str]) -> bool {
    client.roles.iter().any(|role| roles.contains(&role.as_str()))
}

/// Returns true if a client has all topics that start with `prefix`.
fn has_prefix(client: &ApiClient, prefix: &str) -> bool {
    has_all_topics(client)
        || client.topic_prefixes.iter().flatten().any(|granted| prefix.starts_with(granted))
}

const fn has_all_topics(client: &ApiClient) -> bool {
    client.topics.is_none() && client.topic_prefixes.is_none()
}

fn has_topic(client: &ApiClient, topic: &str) -> bool {
    has_prefix(client, topic) || client.topics.iter().flatten().any(|granted| granted == topic)
}

/// Returns true if a client has no topic, so that its token is of no use.
pub(crate) fn has_no_topic(client: &ApiClient) -> bool {
    client.topics.as_ref().is_some_and(Vec::is_empty) && client.topic_prefixes.is_none()
}

/// Returns `client` with only those topics and prefixes that `before` has too, or that `may_add`
/// accepts. The second argument of `may_add` says whether the name is a prefix.
fn narrowed(
    client: &ApiClient,
    before: Option<&ApiClient>,
    may_add: impl Fn(&str, bool) -> bool,
) -> ApiClient {
    // Computes one of the two lists: the prefixes, or the topics.
    let select = |is_prefix: bool| {
        let names = |entry: &ApiClient| {
            if is_prefix { entry.topic_prefixes.clone() } else { entry.topics.clone() }
        };
        let has = if is_prefix { has_prefix } else { has_topic };
        let mut own = names(client).unwrap_or_default();
        own.retain(|name| may_add(name, is_prefix) || before.is_some_and(|old| has(old, name)));
        // If a wider grant was withheld above, the earlier names that it covers must stay. For
        // example, the spec replaces the topic `p/a` by the prefix `p/`. While the prefix waits,
        // the client keeps `p/a`.
        let mut earlier = before.and_then(names).unwrap_or_default();
        earlier.retain(|name| has(client, name) && !own.contains(name));
        [own, earlier].concat()
    };

    let permitted_prefixes = select(true);
    let permitted_topics = select(false);
    // `topics` stays `Some` even if it is empty, because two absent lists would mean all topics.
    let topic_prefixes = Some(permitted_prefixes).filter(|prefixes| !prefixes.is_empty());
    ApiClient { topics: Some(permitted_topics), topic_prefixes, ..client.clone() }
}

/// Returns `client` without some roles. A client needs a role, so if none would remain, it loses
/// its topics instead.
fn without_roles(client: &ApiClient, is_dropped: impl Fn(&String) -> bool) -> ApiClient {
    let roles = Vec::from_iter(client.roles.iter().filter(|role| !is_dropped(role)).cloned());
    if roles.is_empty() {
        return ApiClient { topics: Some(Vec::new()), topic_prefixes: None, ..client.clone() };
    }
    ApiClient { roles, ..client.clone() }
}

impl MissingRules {
    /// Compares the spec with the rules of each gateway.
    pub(crate) fn new(spec: Option<&Gateway>, gateways: &[(String, Protection)]) -> Self {
        let topics = spec.iter().flat_map(|api| &api.intake).flat_map(|intake| &intake.topics);
        let topics = topics.filter(|topic| topic.digest_only == Some(true));
        let topics = BTreeSet::from_iter(topics.map(|topic| topic.name.clone()));

        let mut missing = Self::default();
        for (name, rules) in gateways {
            let lacks_record = strictness(rules.access_record)
                < strictness(spec.and_then(|api| api.access_record));
            if lacks_record || !topics.is_subset(&rules.digest_topics) {
                missing.pods.push(name.clone());
            }
            missing.lacks_access_record |= lacks_record;
            missing.digest_topics.extend(&topics - &rules.digest_topics);
        }
        missing
    }

    /// Returns as much of `desired` as a client may have now. `before` is what it has had so far.
    pub(crate) fn permitted(&self, desired: &ApiClient, before: Option<&ApiClient>) -> ApiClient {
        let client = self.with_permitted_writes(desired, before);
        if self.lacks_access_record { with_earlier_reads(&client, before) } else { client }
    }

    /// Returns `client` without its new write access to topics whose `digestOnly` a gateway lacks.
    fn with_permitted_writes(&self, client: &ApiClient, before: Option<&ApiClient>) -> ApiClient {
        let writes =
            |entry: &ApiClient, topic: &str| has_role(entry, SUBMIT) && has_topic(entry, topic);
        let is_new = |topic: &&String| {
            writes(client, topic) && !before.is_some_and(|old| writes(old, topic))
        };

        let new_topics = Vec::from_iter(self.digest_topics.iter().filter(is_new));
        if new_topics.is_empty() {
            return client.clone();
        }

        // Withholding only `new_topics` is impossible in two cases, and then the role `submit` is
        // withheld instead. A token has one set of topics for all its roles, so a topic that the
        // client had for another role has to stay. And a token cannot have all topics but one.
        let had_role = before.is_some_and(|old| has_role(old, SUBMIT));
        let had_topic =
            before.is_some_and(|old| new_topics.iter().any(|topic| has_topic(old, topic)));
        if had_topic || (has_all_topics(client) && !had_role) {
            return without_roles(client, |role| SUBMIT.contains(&role.as_str()));
        }

        // Otherwise withhold just those topics, and any new prefix that covers one of them.
        narrowed(client, before, |name, is_prefix| {
            !new_topics
                .iter()
                .any(|topic| if is_prefix { topic.starts_with(name) } else { *topic == name })
        })
    }

    /// Returns a message that says what the `clients` wait for, unless there are none.
    pub(crate) fn explain(&self, clients: &[String]) -> Option<String> {
        let topics = self.digest_topics.iter().map(|topic| format!("digestOnly of topic {topic}"));
        let record = self.lacks_access_record.then(|| "spec.api.accessRecord".to_owned());
        (!clients.is_empty()).then(|| {
            format!(
                "the new access of {} waits until every gateway has {}; check the rollout of {}",
                clients.join(", "),
                Vec::from_iter(topics.chain(record)).join(" and "),
                self.pods.join(", ")
            )
        })
    }
}

/// Returns `client` without the reads that `before` did not allow.
///
/// First it loses the reading roles that are new. If it still has one, it also loses its new
/// topics, because that role would apply to them.
fn with_earlier_reads(client: &ApiClient, before: Option<&ApiClient>) -> ApiClient {
    let client = without_roles(client, |role| {
        READ.contains(&role.as_str()) && before.is_none_or(|old| !old.roles.contains(role))
    });

    let is_wider = |old: &ApiClient| {
        (has_all_topics(&client) && !has_all_topics(old))
            || client.topics.iter().flatten().any(|topic| !has_topic(old, topic))
            || client.topic_prefixes.iter().flatten().any(|prefix| !has_prefix(old, prefix))
    };
    if has_role(&client, READ) && before.is_some_and(is_wider) {
        let add_nothing = |_name: &str, _is_prefix: bool| false;
        return narrowed(&client, before, add_nothing);
    }
    client
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    const ROLES: [&str; 3] = ["submit", "read", "monitor"];
    const TOPICS: [&str; 5] = ["p/secret", "p/open", "orders", "other", "p/other"];

    fn client(roles: &[&str], topics: Option<&[&str]>, prefixes: Option<&[&str]>) -> ApiClient {
        let spec =
            json!({ "name": "a", "roles": roles, "topics": topics, "topicPrefixes": prefixes });
        serde_json::from_value(spec).unwrap()
    }

    fn all_clients() -> Vec<ApiClient> {
        let mut all = Vec::new();
        for roles in [&ROLES[..1], &ROLES[1..2], &ROLES[..2], &ROLES[1..], &ROLES[2..]] {
            all.push(client(roles, None, None));
            for topics in [&[][..], &TOPICS[..1], &TOPICS[1..3], &TOPICS[..3]] {
                all.extend(
                    [None, Some(&["p/"][..])].map(|prefixes| client(roles, Some(topics), prefixes)),
                );
            }
        }
        all
    }

    fn missing(has_topic: bool, lacks_access_record: bool) -> MissingRules {
        let digest_topics = has_topic.then(|| TOPICS[0].to_owned()).into_iter().collect();
        MissingRules { digest_topics, lacks_access_record, pods: Vec::new() }
    }

    #[test]
    fn every_change_of_a_client_withholds_the_unprotected_grants_and_keeps_the_earlier_ones() {
        let all = all_clients();
        let allows =
            |entry: &ApiClient, role, topic| has_role(entry, &[role]) && has_topic(entry, topic);

        for rules in [missing(true, false), missing(false, true), missing(true, true)] {
            for desired in &all {
                for before in all.iter().map(Some).chain([None]) {
                    let granted = rules.permitted(desired, before);
                    let case = format!("{rules:?}: from {before:?} to {desired:?}: {granted:?}");
                    let mut is_affected = false;
                    for (role, topic) in
                        ROLES.into_iter().flat_map(|role| TOPICS.map(|topic| (role, topic)))
                    {
                        let is_desired = allows(desired, role, topic);
                        let was_allowed = before.is_some_and(|old| allows(old, role, topic));
                        let is_unprotected = (role == "read" && rules.lacks_access_record)
                            || (role == "submit" && rules.digest_topics.contains(topic));
                        let must_wait = is_desired && is_unprotected && !was_allowed;
                        let is_allowed = allows(&granted, role, topic);
                        assert!(!is_allowed || (is_desired && !must_wait), "{role} {topic} {case}");
                        assert!(is_allowed || !is_desired || !was_allowed, "{role} {topic} {case}");
                        is_affected |= must_wait;
                    }
                    assert!(is_affected || has_no_topic(desired) || granted == *desired, "{case}");
                    assert!(!granted.roles.is_empty(), "{case}");
                }
            }
        }
    }

    #[test]
    fn other_topics_of_a_new_client_do_not_wait() {
        let desired = client(&["submit"], Some(&["p/secret", "orders"]), Some(&["p/", "q/"]));
        let expected = client(&["submit"], Some(&["orders"]), Some(&["q/"]));
        let rules = missing(true, false);
        for before in [None, Some(&expected)] {
            assert_eq!(rules.permitted(&desired, before), expected);
        }
    }

    #[test]
    fn gateway_without_a_report_is_judged_by_the_variables_that_the_operator_sets() {
        let intake = json!({ "topics": [{ "name": "a", "digestOnly": true }, { "name": "b" }] });
        let spec = |api| serde_json::from_value::<Gateway>(api).unwrap();
        let desired = spec(json!({ "intake": intake, "accessRecord": "required" }));
        for (api, topics, lacks_record) in [
            (json!(desired), 0, false),
            (json!({ "intake": intake, "accessRecord": "bestEffort" }), 0, true),
            (json!({ "accessRecord": "required" }), 1, false),
        ] {
            let env = crate::resources::intake::variables(&spec(api));
            let pod = json!({ "spec": { "containers": [{ "name": "api", "env": env }] } });
            let own = Protection::of_pod(&serde_json::from_value(pod).unwrap());
            let missing = MissingRules::new(Some(&desired), &[("pod".into(), own)]);
            assert_eq!(
                (missing.digest_topics.len(), missing.lacks_access_record),
                (topics, lacks_record)
            );
        }
    }
}
