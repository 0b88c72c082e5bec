//! Shell completion: the words that are offered after TAB.
//!
//! kubectl runs `kubectl_complete-creto`, which runs `kubectl creto __complete WORD...`. The output
//! follows the protocol of the Cobra library: a line per candidate, then one with a directive.
//!
//! A verb is a subcommand, such as `status`. `typed` walks clap's definition of the command line to
//! find out what the last word can be. Verbs, flags and fixed values come from that definition, and
//! `names` looks up the rest in the kubeconfig or at the API server.

use crate::{
    access::{Access, Scope},
    error::Error,
    snapshot::CLUSTER,
};
use clap::{Arg, Command};
use cretoai_crds::{CretoBackup, CretoCluster};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::{Api, ResourceExt, api::ListParams, config::Kubeconfig};
use std::{collections::BTreeMap, time::Duration};

/// How long the lookup of names may take. Nobody waits longer at a prompt.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Cobra's directive for "no names of files".
const NO_FILES: &str = ":4";
/// Cobra's directive for "names of files".
const FILES: &str = ":0";

/// The kind of the next word.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Completion {
    /// One of these words, each with its description.
    Words(Vec<(String, String)>),
    /// The value of the argument with this id.
    Value(String),
}

/// The words that were typed so far.
#[derive(Debug, Default)]
struct CommandLine {
    /// The values of the options, by clap's id. They select the API server for a lookup.
    options: BTreeMap<String, String>,
    /// What the last word can be. It is `None` if there is no word at all.
    completion: Option<Completion>,
}

/// Finds the option that `word` names, as `--long` or as `-s`, in any of the commands.
fn find_option<'a>(levels: &[&'a Command], word: &str) -> Option<&'a Arg> {
    let arguments = || levels.iter().flat_map(|command| command.get_arguments());
    match word.strip_prefix("--") {
        Some(long) => arguments().find(|argument| argument.get_long() == Some(long)),
        None => {
            let mut letters = word.strip_prefix('-')?.chars();
            let short = letters.next()?;
            let is_one_letter = letters.next().is_none();
            arguments().find(|argument| is_one_letter && argument.get_short() == Some(short))
        }
    }
}

/// Returns the first line of a help text.
fn describe(text: Option<&clap::builder::StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default().lines().next().unwrap_or_default().into()
}

/// Parses the words, the last of which is being typed, and decides what that word can be.
///
/// Assumes that `root` was built, so that clap has copied the global flags to each verb.
fn typed(root: &Command, words: &[String]) -> CommandLine {
    let mut typed = CommandLine::default();
    // The root command, and then the verb once it has been typed.
    let mut levels = vec![root];
    let mut positional_count = 0;
    // An option whose value is the next word.
    let mut pending_option: Option<&Arg> = None;
    let Some((last, before)) = words.split_last() else { return typed };

    for word in before {
        let has_verb = levels.len() > 1;
        if let Some(argument) = pending_option.take() {
            typed.options.insert(argument.get_id().to_string(), word.clone());
        } else if word.starts_with('-') {
            let (name, value) = word
                .split_once('=')
                .map_or((word.as_str(), None), |(name, value)| (name, Some(value)));
            let found = find_option(&levels, name);
            match (found, value) {
                (Some(argument), Some(value)) => {
                    typed.options.insert(argument.get_id().to_string(), value.into());
                }
                (Some(argument), None) if argument.get_action().takes_values() => {
                    pending_option = Some(argument);
                }
                _ => {}
            }
        } else if !has_verb && let Some(verb) = root.find_subcommand(word) {
            levels.push(verb);
        } else {
            positional_count += 1;
        }
    }

    typed.completion = Some(if let Some(option) = pending_option {
        complete_option_value(option)
    } else if last.starts_with('-') {
        complete_flag(&levels)
    } else if let [_, verb] = levels.as_slice() {
        complete_positional(verb, positional_count)
    } else {
        complete_verb(root)
    });
    typed
}

/// Offers the fixed values of an option. Any other value has to be looked up.
fn complete_option_value(option: &Arg) -> Completion {
    let values = option.get_possible_values();
    let words: Vec<(String, String)> = values
        .iter()
        .map(|value| (value.get_name().to_owned(), describe(value.get_help())))
        .collect();
    if words.is_empty() {
        Completion::Value(option.get_id().to_string())
    } else {
        Completion::Words(words)
    }
}

/// Offers the long flags of the innermost command that was typed.
fn complete_flag(levels: &[&Command]) -> Completion {
    let arguments = levels.last().into_iter().flat_map(|command| command.get_arguments());
    let flags = arguments.filter(|argument| !argument.is_hide_set()).filter_map(|argument| {
        Some((format!("--{}", argument.get_long()?), describe(argument.get_help())))
    });
    Completion::Words(flags.collect())
}

/// Selects the positional argument of `verb` at `index`. The last one repeats if it takes a list.
fn complete_positional(verb: &Command, index: usize) -> Completion {
    let positionals: Vec<&Arg> = verb.get_positionals().collect();
    let takes_list =
        |argument: &&&Arg| argument.get_num_args().is_some_and(|count| count.max_values() > 1);
    match positionals.get(index).or_else(|| positionals.last().filter(takes_list)) {
        Some(argument) => Completion::Value(argument.get_id().to_string()),
        None => Completion::Words(Vec::new()),
    }
}

/// Offers the verbs that are not hidden.
fn complete_verb(root: &Command) -> Completion {
    let verbs = root.get_subcommands().filter(|verb| !verb.is_hide_set());
    let verbs = verbs.map(|verb| (verb.get_name().to_owned(), describe(verb.get_about())));
    Completion::Words(verbs.collect())
}

/// Returns the names that an argument can have, or `None` if it is a file.
///
/// `argument` is clap's id, which is the name of the field in the struct of the command.
async fn names(access: &Access, argument: &str) -> Result<Option<Vec<String>>, Error> {
    if argument == "context" {
        let file = match &access.kubeconfig {
            Some(path) => Kubeconfig::read_from(path),
            None => Kubeconfig::read(),
        };
        let file = file.map_err(|error| Error::Access(error.to_string()))?;
        return Ok(Some(file.contexts.into_iter().map(|context| context.name).collect()));
    }
    if matches!(argument, "kubeconfig" | "file" | "directory" | "genesis") {
        return Ok(None);
    }

    let scope = access.connect().await?;
    Ok(Some(match argument {
        "name" | "cluster" | "like" => list_names::<CretoCluster>(&scope, "").await?,
        "pod" | "pods" => {
            list_names::<Pod>(&scope, &format!("{CLUSTER},app.kubernetes.io/name=cretoai-node"))
                .await?
        }
        "from" => list_names::<CretoBackup>(&scope, "").await?,
        "namespace" => {
            let api = Api::<Namespace>::all(scope.client.clone());
            let all = api.list_metadata(&ListParams::default()).await;
            let all = all.map_err(Error::api("listing namespaces"))?;
            all.items.iter().map(ResourceExt::name_any).collect()
        }
        _ => Vec::new(),
    }))
}

async fn list_names<K>(scope: &Scope, labels: &str) -> Result<Vec<String>, Error>
where
    K: kube::Resource<Scope = kube::core::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
    K::DynamicType: Default,
{
    let all = scope.api::<K>().list_metadata(&ListParams::default().labels(labels)).await;
    let all = all.map_err(Error::api("listing names"))?;
    Ok(all.items.iter().map(ResourceExt::name_any).collect())
}

/// Returns the response for the shell. An error yields no candidates.
pub async fn respond(mut root: Command, words: &[String]) -> String {
    root.build();
    let typed = typed(&root, words);
    let prefix = words.last().map(String::as_str).unwrap_or_default();
    let offered = match typed.completion {
        None => Vec::new(),
        Some(Completion::Words(words)) => words,
        Some(Completion::Value(argument)) => {
            let value = |name: &str| typed.options.get(name).cloned();
            let access = Access {
                kubeconfig: value("kubeconfig").map(Into::into),
                context: value("context"),
                namespace: value("namespace"),
                as_user: value("as_user"),
                as_group: value("as_group").into_iter().collect(),
            };
            let names = tokio::time::timeout(TIMEOUT, names(&access, &argument)).await;
            match names {
                Ok(Ok(None)) => return format!("{FILES}\n"),
                Ok(Ok(Some(names))) => {
                    names.into_iter().map(|name| (name, String::new())).collect()
                }
                Ok(Err(_)) | Err(_) => Vec::new(),
            }
        }
    };

    let mut text = String::new();
    for (word, about) in offered.into_iter().filter(|(word, _)| word.starts_with(prefix)) {
        text += &if about.is_empty() { format!("{word}\n") } else { format!("{word}\t{about}\n") };
    }
    text + NO_FILES + "\n"
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use clap::CommandFactory;

    fn completion(line: &str) -> (Completion, BTreeMap<String, String>) {
        let words: Vec<String> = line.split(' ').map(Into::into).collect();
        let mut root = crate::Arguments::command();
        root.build();
        let typed = typed(&root, &words);
        (typed.completion.unwrap(), typed.options)
    }

    fn value(argument: &str) -> Completion {
        Completion::Value(argument.into())
    }

    #[test]
    fn the_next_word_is_known_from_those_before() {
        assert_eq!(completion("status ").0, value("name"));
        assert_eq!(completion("logs prod ").0, value("pods"));
        assert_eq!(completion("logs prod prod-1 ").0, value("pods"));
        assert_eq!(completion("logs -f prod --since 5m prod-").0, value("pods"));
        assert_eq!(completion("report --file ").0, value("file"));
        assert_eq!(completion("--context ").0, value("context"));
        let formats = ["human", "json"].map(|word| (word.to_owned(), String::new()));
        assert_eq!(completion("status -o ").0, Completion::Words(formats.into()));
        let (next, options) = completion("-n team --context=far status pr");
        assert_eq!(next, value("name"));
        assert_eq!(options.get("namespace").unwrap(), "team");
        assert_eq!(options.get("context").unwrap(), "far");
    }

    #[test]
    fn verbs_and_flags_come_with_what_they_do() {
        let Completion::Words(verbs) = completion("").0 else { unreachable!() };
        assert!(verbs.iter().any(|(verb, about)| verb == "status" && !about.is_empty()));
        let Completion::Words(flags) = completion("logs --").0 else { unreachable!() };
        for flag in ["--follow", "--since", "--namespace"] {
            assert!(flags.iter().any(|(name, _)| name == flag), "{flag}: {flags:?}");
        }
    }

    #[tokio::test]
    async fn the_answer_ends_with_cobras_word() {
        let words = ["sta".to_owned()];
        let response = respond(crate::Arguments::command(), &words).await;
        assert!(response.starts_with("status\t") && response.ends_with("\n:4\n"), "{response}");
    }
}
