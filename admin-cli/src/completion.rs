//! Shell completion. The scripts for bash, zsh and fish run this program at each Tab, with [`VARIABLE`] set and the typed
//! words as arguments. clap_complete finds the argument under the cursor, and `names.rs` asks the cluster for its values.

mod bash;
mod names;

use crate::command_line;
use crate::exit::Failure;
use crate::render::{Format, Printer};
use crate::resources::KindArg;
use clap::{Arg, Command};
use clap_complete::Shell;
use clap_complete::engine::{ArgValueCompleter, PathCompleter, ValueCompleter};
use clap_complete::env::{EnvCompleter, Fish, Zsh};
use names::{NameSource, TypedOptions};
use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

/// Names the shell that asks for completions.
pub const VARIABLE: &str = "QUORATECTL_COMPLETE";

const PROGRAM: &str = "quoratectl";

/// From a folder of `fpath`, the script is loaded by the first Tab, which must complete too.
const ZSH_AUTOLOAD: &str = r#"if [[ $funcstack[1] == _quoratectl ]]; then _clap_dynamic_completer_quoratectl "$@"; fi
"#;

/// The script that `quoratectl completions` prints.
pub fn script(shell: Shell) -> Result<String, Failure> {
    let mut script = Vec::new();
    let written = match shell {
        Shell::Bash => return Ok(bash::SCRIPT.to_owned()),
        Shell::Zsh => Zsh.write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script),
        Shell::Fish => Fish.write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script),
        // Only commands and options. The dynamic script for PowerShell would evaluate the typed line.
        _ => {
            clap_complete::generate(shell, &mut command_line::definition(), PROGRAM, &mut script);
            Ok(())
        }
    };
    written.map_err(|error| Failure::local(format!("the script cannot be written: {error}")))?;
    Ok(format!("{}{}", String::from_utf8_lossy(&script), if shell == Shell::Zsh { ZSH_AUTOLOAD } else { "" }))
}

/// Prints the completions for the words after `--`. A failure prints nothing, because it would land in the user's line.
pub fn complete(shell: &OsStr) -> ExitCode {
    let words: Vec<String> = std::env::args_os().skip(2).map(|word| word.to_string_lossy().into_owned()).collect();
    let through = |adapter: &dyn EnvCompleter, unquoted: &[String]| {
        let (mut text, folder) = (Vec::new(), std::env::current_dir().ok());
        let words = words.iter().map(OsString::from).collect();
        adapter.write_complete(&mut command(unquoted), words, folder.as_deref(), &mut text).ok()?;
        String::from_utf8(text).ok()
    };
    let text = match (shell.to_str(), words.as_slice()) {
        (Some("bash"), [before, after, replaced]) => bash::complete(before, after, replaced),
        (Some("zsh"), [_, ..]) => {
            let unquoted = |word: &String| shlex::split(word).map_or_else(|| word.clone(), |parts| parts.concat());
            through(&Zsh, &Vec::from_iter(words.iter().map(unquoted)))
        }
        (Some("fish"), [_, ..]) => through(&Fish, &words),
        _ => None,
    };
    match text.map(|text| Printer::new(Format::Table).raw(&text)) {
        Some(Ok(())) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// The command tree, in which each argument that takes a name can list the names.
fn command(words: &[String]) -> Command {
    with_names(command_line::definition(), &[], words)
}

fn with_names(command: Command, parents: &[String], words: &[String]) -> Command {
    let path = [parents, &[command.get_name().to_owned()]].concat();
    let command = command.mut_args(|argument| match source(&path, &argument, words) {
        Some(source) => {
            let options = TypedOptions::of(words);
            argument.add(ArgValueCompleter::new(move |typed: &OsStr| match typed.to_str() {
                Some(path) if source == NameSource::Contexts && path.contains('/') => {
                    PathCompleter::file().complete(typed)
                }
                Some(prefix) => names::starting_with(source, prefix, &options),
                None => Vec::new(),
            }))
        }
        None => argument,
    });
    command.mut_subcommands(|command| with_names(command, &path, words))
}

/// What an argument names. It goes by the argument's own name, so a new `--route` or `--consumer` needs no entry.
fn source(path: &[String], argument: &Arg, words: &[String]) -> Option<NameSource> {
    let path: Vec<&str> = path.iter().skip(1).map(String::as_str).collect();
    let kind = |name: &str| KindArg::ALL.into_iter().find(|kind| [kind.name(), kind.plural()].contains(&name));
    let name = argument.get_long().unwrap_or(argument.get_id().as_str());
    if argument.is_positional() && ["name", "id"].contains(&name) {
        return match path.as_slice() {
            [.., "create"] => None,
            ["contexts", _] => Some(NameSource::Contexts),
            ["keys", _] => Some(NameSource::Keys),
            ["operators", _] => Some(NameSource::Operators),
            ["secrets", _] => Some(NameSource::Secrets),
            ["suspensions", _] => Some(NameSource::Suspensions),
            ["cluster", "join-token", _] => Some(NameSource::JoinTokens),
            ["history"] => words
                .iter()
                .skip_while(|word| *word != "history")
                .find_map(|word| kind(word))
                .map(NameSource::Resources),
            _ => kind(path.first()?).map(NameSource::Resources),
        };
    }
    match (path.as_slice(), name) {
        _ if !argument.get_action().takes_values() => None,
        (_, "context") => Some(NameSource::Contexts),
        (_, "key-id") => Some(NameSource::Keys),
        (_, "actor") => Some(NameSource::Operators),
        (_, "member" | "node" | "lose") | (["cluster", "transfer-leader"], "to") => Some(NameSource::Nodes),
        (["history"], "kind") => Some(NameSource::Kinds),
        (["consumers", "list"], "after") => Some(NameSource::Resources(KindArg::Consumer)),
        (["usage", "records"], "limit") => Some(NameSource::Resources(KindArg::Limit)),
        (_, "owner") => Some(NameSource::Resources(KindArg::Team)),
        (_, "consumer" | "issuer" | "listener" | "route" | "team" | "upstream") => {
            kind(name).map(NameSource::Resources)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueHint;

    /// The positional arguments for which the shell offers nothing.
    fn without_values(command: &Command, path: &str) -> Vec<String> {
        let is_bare = |argument: &&Arg| {
            let has_own = argument.get_value_hint() != ValueHint::Unknown || !argument.get_possible_values().is_empty();
            !has_own && argument.get::<ArgValueCompleter>().is_none()
        };
        let own = command.get_positionals().filter(is_bare).map(|argument| format!("{path}{}", argument.get_id()));
        let below =
            command.get_subcommands().flat_map(|one| without_values(one, &format!("{path}{} ", one.get_name())));
        own.chain(below).collect()
    }

    #[test]
    fn every_positional_argument_that_names_something_is_completed() {
        let mut found = without_values(&command(&["history".to_owned(), "route".to_owned()]), "");
        found.sort();
        let free = [
            "cluster accept-rejections revision",
            "consumers create name",
            "explain method",
            "explain url",
            "operators create name",
            "requests show request_id",
            "rollback revision",
            "usage correct record",
        ];
        assert_eq!(found, free, "say in `source` what the argument names");
    }
}
