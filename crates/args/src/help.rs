//! Parses a command line, and words its help screens and unknown commands for the whole product.
//!
//! The program's own definition decides what is accepted. This module runs only after that has
//! asked for help or failed, so it cannot change the meaning of a command line.

use crate::programs::Program;
use clap::{
    Arg, Command, Error, Parser,
    builder::Styles,
    error::{ContextKind, ContextValue, ErrorKind},
};

/// Says whether a command, such as `["audit", "check"]`, accepts a long flag without using it.
pub type IsIgnored = fn(command: &[&str], flag: &str) -> bool;

const TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// Parses the arguments of this process, or prints the help or the error and exits.
#[must_use]
pub fn parse<T: Parser>(program: &Program, is_ignored: IsIgnored) -> T {
    T::try_parse().unwrap_or_else(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let root = hide_ignored_flags(T::command(), &[], is_ignored);
            with_groups(root, program).try_get_matches().err().unwrap_or(error).exit()
        }
        ErrorKind::InvalidSubcommand if lacks_first_command(T::command()) => {
            point_to_other_programs(error, program).exit()
        }
        _ => error.exit(),
    })
}

/// Tells `cretoai-node restore` from `cretoai-node db restore`, which keeps clap's suggestions.
fn lacks_first_command(root: Command) -> bool {
    root.ignore_errors(true).try_get_matches().is_ok_and(|matches| matches.subcommand().is_none())
}

fn point_to_other_programs(mut error: Error, program: &Program) -> Error {
    let Some(ContextValue::String(command)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let tips = Vec::from_iter(program.others().filter_map(|other| {
        let Program { name, purpose, .. } = other;
        if other.has(command) && command == "version" {
            // The other program would print its own version, which may differ.
            Some(format!("try '{} --version', or '{name} version'", program.name).into())
        } else if other.has(command) {
            Some(format!("try '{name} {command}'; that program {purpose}").into())
        } else {
            let is_named = name.strip_prefix("cretoai-") == Some(command.as_str());
            is_named.then(|| format!("try '{name}'; that program {purpose}").into())
        }
    }));
    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

fn heading(title: &str) -> String {
    let style = *Styles::default().get_header();
    format!("{style}{title}:{style:#}\n")
}

/// Returns `section`, followed by the command's examples.
fn before_examples(section: String, command: &Command) -> String {
    match command.get_after_help() {
        Some(examples) => format!("{section}\n\n{examples}"),
        None => section,
    }
}

/// Lists the commands under their headings, and the other programs after the flags. clap has only
/// one heading for commands, so each group is rendered as a program of its own.
fn with_groups(root: Command, program: &Program) -> Command {
    let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
    let ungrouped =
        Vec::from_iter(visible.map(Command::get_name).filter(|name| !program.has(name)));
    let groups = program.groups.iter().copied().chain([("Other commands", ungrouped.as_slice())]);
    let groups = groups.filter(|(_, names)| !names.is_empty()).map(|(title, names)| {
        let commands = names.iter().filter_map(|name| root.find_subcommand(name).cloned());
        let list = Command::new(program.name)
            .subcommands(commands.enumerate().map(|(index, command)| command.display_order(index)))
            .disable_help_subcommand(true)
            .help_template(heading(title) + "{subcommands}")
            .render_help();
        list.ansi().to_string().trim_end().to_owned()
    });
    let groups = Vec::from_iter(groups).join("\n\n");
    let others = program.others().map(|other| format!("  {:<16}{}", other.name, other.purpose));
    let footer =
        before_examples(heading("Other programs") + &Vec::from_iter(others).join("\n"), &root);
    let options = if root.get_arguments().next().is_some() { " [OPTIONS]" } else { "" };
    root.override_usage(format!("{}{options} <COMMAND>", program.name))
        .help_template(TEMPLATE)
        .before_help(groups)
        .after_help(footer)
        .mut_subcommands(|command| command.hide(true))
}

/// Hides each flag on the commands where it has no effect. Scripts may pass it all the same, so
/// the long help ends with the names of such flags.
fn hide_ignored_flags(command: Command, path: &[&str], is_ignored: IsIgnored) -> Command {
    // clap hands global flags down only later, and skips those that a subcommand already has.
    let globals =
        Vec::from_iter(command.get_arguments().filter(|flag| flag.is_global_set()).cloned());
    let command = command.mut_subcommands(|mut child| {
        for global in &globals {
            if child.get_arguments().all(|own| own.get_id() != global.get_id()) {
                child = child.next_help_heading(None).arg(global);
            }
        }
        let name = child.get_name().to_owned();
        hide_ignored_flags(child, &[path, &[name.as_str()]].concat(), is_ignored)
    });
    let ignores = |flag: &Arg| flag.get_long().is_some_and(|long| is_ignored(path, long));
    let names =
        Vec::from_iter(command.get_arguments().filter(|flag| ignores(flag)).flat_map(names_of));
    if names.is_empty() {
        return command;
    }
    let note = before_examples(format!("Accepted without effect: {}", names.join(" ")), &command);
    command
        .after_long_help(note)
        .mut_args(|flag| if ignores(&flag) { flag.hide(true) } else { flag })
}

fn names_of(flag: &Arg) -> impl Iterator<Item = String> {
    let short = flag.get_short().map(|short| format!("-{short}"));
    let long = flag.get_long().map(|long| format!("--{long}"));
    let variable = flag.get_env().map(|variable| format!("${}", variable.display()));
    [short, long, variable].into_iter().flatten()
}
