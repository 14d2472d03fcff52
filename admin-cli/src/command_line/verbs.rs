//! The words that users bring from other tools. `get` and `show` are the same command. Any other near miss gets the
//! commands that it may mean, which are found in the command tree.

use clap::Command;

/// More commands than this are no hint.
const SUGGESTED_MAX: usize = 3;

/// Words that are typed, and the subcommands that they may mean, best first.
const VERBS: [(&[&str], &[&str]); 4] = [
    (&["get", "show", "describe", "inspect", "info"], &["get", "show", "status", "list"]),
    (&["list", "ls"], &["list", "status"]),
    (&["delete", "del", "remove", "rm"], &["delete", "remove", "revoke", "lift"]),
    (&["status", "health"], &["status", "health", "list"]),
];

/// Top-level words of other tools, and the command for each.
const NOUNS: [(&[&str], &str); 6] = [
    (&["status", "cluster-info"], "cluster status"),
    (&["node", "nodes"], "members list"),
    (&["log", "logs", "events"], "requests list"),
    (&["config"], "contexts list"),
    (&["backup"], "snapshot save FILE"),
    (&["version"], "--version"),
];

/// Makes `show` an alias of each `get`, and the reverse.
pub(super) fn with_aliases(parent: Command) -> Command {
    let has = |name| parent.find_subcommand(name).is_some();
    let has_both = has("get") && has("show");
    parent.mut_subcommands(|command| {
        with_aliases(match command.get_name() {
            "get" if !has_both => command.visible_alias("show"),
            "show" if !has_both => command.visible_alias("get"),
            _ => command,
        })
    })
}

/// The commands that a line with an unknown subcommand may mean. It quotes no argument, because one may be a secret.
pub fn meant(root: &Command, arguments: &[String], unknown: &str) -> Vec<String> {
    let mut words = arguments.iter().map(String::as_str);
    let (mut parent, mut path) = (root, root.get_name().to_owned());
    for word in words.by_ref().take_while(|word| *word != unknown) {
        if let Some(command) = parent.find_subcommand(word) {
            (parent, path) = (command, format!("{path} {}", command.get_name()));
        }
    }
    let is_root = std::ptr::eq(parent, root);
    let is_named = |word: Option<&str>| word.is_some_and(|word| !word.starts_with('-'));
    let found = if !is_root {
        verb(parent, unknown, true).map(|verb| format!("{path} {verb}"))
    } else if let Some(noun) = words.next().and_then(|word| noun(root, word)) {
        // The verb comes first, as in `kubectl get routes`.
        return Vec::from_iter(
            verb(noun, unknown, is_named(words.next())).map(|verb| format!("{path} {} {verb}", noun.get_name())),
        );
    } else {
        NOUNS.iter().find(|(words, _)| words.contains(&unknown)).map(|(_, command)| format!("{path} {command}"))
    };
    let found = found.map_or_else(|| below(parent, &path, unknown), |found| vec![found]);
    if found.len() > SUGGESTED_MAX { Vec::new() } else { found }
}

/// The top-level command that a word names, also in the singular.
fn noun<'c>(root: &'c Command, word: &str) -> Option<&'c Command> {
    let word = if ["node", "nodes"].contains(&word) { "members" } else { word };
    let plurals = [word.to_owned(), format!("{word}s"), format!("{}ies", word.trim_end_matches('y'))];
    plurals.iter().find_map(|name| root.find_subcommand(name))
}

/// The subcommand that a verb stands for, with its required arguments. Without a name, `get` means `list`.
fn verb(noun: &Command, word: &str, has_name: bool) -> Option<String> {
    let others = VERBS.iter().filter(|(words, _)| words.contains(&word)).flat_map(|(_, verbs)| verbs.iter().copied());
    let list = (!has_name && ["get", "show"].contains(&word)).then_some("list");
    list.into_iter().chain([word]).chain(others).find_map(|name| noun.find_subcommand(name)).map(usage)
}

/// The commands with this name anywhere below `parent`.
fn below(parent: &Command, path: &str, word: &str) -> Vec<String> {
    let found = parent.get_subcommands().flat_map(|command| match command.get_name() {
        name if name == word => vec![format!("{path} {}", usage(command))],
        name => below(command, &format!("{path} {name}"), word),
    });
    found.collect()
}

fn usage(command: &Command) -> String {
    let required = command.get_positionals().filter(|argument| argument.is_required_set());
    let names = required.filter_map(|argument| argument.get_value_names()?.first());
    names.fold(command.get_name().to_owned(), |usage, name| format!("{usage} {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::definition;

    /// The words before each `get` or `show`.
    fn readers(parent: &Command, path: &str) -> Vec<String> {
        let found = parent.get_subcommands().flat_map(|command| match command.get_name() {
            "get" | "show" => vec![path.to_owned()],
            name => readers(command, &format!("{path} {name}")),
        });
        found.collect()
    }

    #[test]
    fn get_and_show_both_work_wherever_one_does() {
        let paths = readers(&definition(), "q");
        assert!(paths.len() >= 14, "{paths:?}");
        for path in paths {
            let parsed = ["get", "show"].map(|verb| {
                let parse = |line: String| crate::command_line::parse(line.split(' ').map(Into::into).collect());
                let parsed = parse(format!("{path} {verb} 7")).or_else(|_| parse(format!("{path} {verb}")));
                format!("{:?}", parsed.unwrap_or_else(|error| panic!("{path} {verb}: {error}")))
            });
            assert_eq!(parsed[0], parsed[1]);
        }
    }

    #[test]
    fn a_near_miss_gets_the_commands_that_it_may_mean() {
        for (line, unknown, expected) in [
            ("status", "status", "cluster status"),
            ("-o json health", "health", "cluster health, upstreams health"),
            ("whatif", "whatif", "cluster whatif"),
            ("get routes", "get", "routes list"),
            ("get nodes -o json", "get", "members list"),
            ("get policy readers", "get", "policies get NAME"),
            ("describe key qk_secret", "describe", "keys show ID"),
            ("create key", "create", "keys create"),
            ("keys delete qk_secret", "delete", "keys revoke ID"),
            ("secrets get token", "get", "secrets list"),
            ("cluster join-token ls", "ls", "cluster join-token list"),
            ("upstreams status", "status", "upstreams health"),
            ("create route", "create", ""),
            ("list", "list", ""),
            ("keys frobnicate", "frobnicate", ""),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(
                meant(&definition(), &arguments, unknown).join(", ").replace("quoratectl ", ""),
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn the_commands_for_words_of_other_tools_exist() {
        for (_, command) in NOUNS {
            let parsed = definition().try_get_matches_from(["q"].into_iter().chain(command.split(' ')));
            assert!(parsed.err().is_none_or(|error| !error.use_stderr()), "{command}");
        }
    }
}
