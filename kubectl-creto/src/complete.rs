//! Shell completion: the words that are offered after TAB.
//!
//! kubectl runs `kubectl_complete-creto`, which runs `kubectl creto __complete WORD...`. The output
//! follows the protocol of the Cobra library: a line per candidate, then one with a directive.
//!
//! A verb is a subcommand, such as `status`. `typed` walks clap's definition of the command line to
//! find out what the last word can be. That definition gives the verbs, flags and fixed values, and
//! says which arguments are paths. `names` looks up the rest in the kubeconfig or at the API
//! server.

use crate::{
    access::{Access, Scope},
    error::Error,
    snapshot::CLUSTER,
};
use clap::{Arg, Command, ValueHint};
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
    /// A file or a directory, which the shell completes.
    Path,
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
    // The root command, and then the verbs that have been typed, such as `erase` and `plan`.
    let mut levels = vec![root];
    let mut positional_count = 0;
    // An option whose value is the next word.
    let mut pending_option: Option<&Arg> = None;
    let Some((last, before)) = words.split_last() else { return typed };

    for word in before {
        let command = levels.last().copied().unwrap_or(root);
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
        } else if let Some(verb) = command.find_subcommand(word) {
            levels.push(verb);
        } else {
            positional_count += 1;
        }
    }

    let command = levels.last().copied().unwrap_or(root);
    typed.completion = Some(if let Some(option) = pending_option {
        complete_value(option)
    } else if last.starts_with('-') {
        complete_flag(&levels)
    } else if command.has_subcommands() {
        complete_verb(command)
    } else {
        complete_positional(command, positional_count)
    });
    typed
}

/// Offers paths, or the fixed values of an argument. Any other value has to be looked up.
fn complete_value(argument: &Arg) -> Completion {
    // clap gives this hint to every argument of the type `PathBuf`.
    if argument.get_value_hint() == ValueHint::AnyPath {
        return Completion::Path;
    }

    let values = argument.get_possible_values();
    let words: Vec<(String, String)> = values
        .iter()
        .map(|value| (value.get_name().to_owned(), describe(value.get_help())))
        .collect();
    if words.is_empty() {
        Completion::Value(argument.get_id().to_string())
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
        Some(argument) => complete_value(argument),
        None => Completion::Words(Vec::new()),
    }
}

/// Offers the verbs of `command` that are not hidden.
fn complete_verb(command: &Command) -> Completion {
    let verbs = command.get_subcommands().filter(|verb| !verb.is_hide_set());
    let verbs = verbs.map(|verb| (verb.get_name().to_owned(), describe(verb.get_about())));
    Completion::Words(verbs.collect())
}

/// Returns the names that an argument can have.
///
/// `argument` is clap's id, which is the name of the field in the struct of the command.
async fn names(access: &Access, argument: &str) -> Result<Vec<String>, Error> {
    if argument == "context" {
        let file = match &access.kubeconfig {
            Some(path) => Kubeconfig::read_from(path),
            None => Kubeconfig::read(),
        };
        let file = file.map_err(|error| Error::Access(error.to_string()))?;
        return Ok(file.contexts.into_iter().map(|context| context.name).collect());
    }

    let scope = access.connect().await?;
    Ok(match argument {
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
    })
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
        Some(Completion::Path) => return format!("{FILES}\n"),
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
                Ok(Ok(names)) => names.into_iter().map(|name| (name, String::new())).collect(),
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
        assert_eq!(completion("report --file ").0, Completion::Path);
        assert_eq!(completion("--context ").0, value("context"));
        let formats = ["human", "json"].map(|word| (word.to_owned(), String::new()));
        assert_eq!(completion("status -o ").0, Completion::Words(formats.into()));
        let (next, options) = completion("-n team --context=far status pr");
        assert_eq!(next, value("name"));
        assert_eq!(options.get("namespace").unwrap(), "team");
        assert_eq!(options.get("context").unwrap(), "far");
    }

    #[test]
    fn every_path_argument_completes_file_names() {
        for line in [
            "restore --recovery-file ",
            "--kubeconfig ",
            "verify ",
            "verify backup --genesis ",
            "ceremony prod ",
            "erase plan prod --output ",
            "erase hide prod ",
        ] {
            assert_eq!(completion(line).0, Completion::Path, "{line}");
        }
        assert_eq!(completion("erase hide ").0, value("name"));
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
