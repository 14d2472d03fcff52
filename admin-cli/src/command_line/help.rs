//! The groups of commands in `quoratectl --help`. clap has no headings for commands, so this file puts them into the list
//! that clap renders. It also names the kind of resource in the help of the subcommands that all kinds share.

use clap::Command;

/// Every top-level command, in the order of the help, the man page and completions.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Everyday", &["apply", "diff", "routes", "upstreams", "consumers", "keys", "limits"]),
    ("Troubleshooting", &["top", "requests", "explain", "history", "rollback", "console"]),
    (
        "Configuration",
        &["validate", "export", "listeners", "certificates", "secrets", "schemas", "apis", "cache", "usage"],
    ),
    ("Access", &["policies", "issuers", "tokens", "certs", "suspensions", "firewall"]),
    ("Cluster", &["cluster", "members", "snapshot", "operators", "teams", "ca", "audit"]),
    ("Setup", &["contexts", "login", "completions", "man", "help"]),
];

/// The commands that have the subcommands of `ResourceVerb`, with the words for one resource and for several.
const KINDS: [(&str, &str, &str); 10] = [
    ("upstreams", "an upstream", "upstreams"),
    ("limits", "a limit", "limits"),
    ("policies", "a policy", "policies"),
    ("issuers", "an issuer", "token issuers"),
    ("schemas", "a JSON schema", "JSON schemas"),
    ("apis", "an OpenAPI description", "OpenAPI descriptions"),
    ("certificates", "a server certificate", "server certificates"),
    ("listeners", "a listener", "listeners"),
    ("teams", "a team", "teams"),
    ("rules", "a suspension rule", "suspension rules"),
];

/// Names the kind of resource in the help of each `list`, `get` and `delete` below a command.
pub(super) fn with_kinds(parent: Command) -> Command {
    let kind = KINDS.into_iter().find(|(name, ..)| *name == parent.get_name());
    parent.mut_subcommands(|command| {
        let about = match (kind, command.get_name()) {
            (Some((_, _, several)), "list") => Some(format!("List {several}")),
            (Some((_, one, _)), "get") => Some(format!("Show {one} in resource file format")),
            (Some((_, one, _)), "delete") => Some(format!("Delete {one} that nothing refers to")),
            _ => None,
        };
        match about {
            Some(about) => command.about(about),
            None => with_kinds(command),
        }
    })
}

/// Sorts the commands by their groups.
pub(super) fn ordered(root: Command) -> Command {
    root.mut_subcommands(|command| {
        let place = GROUPS.iter().flat_map(|(_, names)| *names).position(|name| *name == command.get_name());
        command.display_order(place.unwrap_or(usize::MAX))
    })
}

/// Adds the headings to the help of commands that are in that order.
pub(super) fn grouped(root: Command) -> Command {
    let style = *root.get_styles().get_header();
    let list = root.clone().help_template("{subcommands}").render_help().ansi().to_string();
    let mut headings =
        GROUPS.iter().flat_map(|(group, names)| (0..names.len()).map(move |at| (at == 0).then_some(group)));
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for line in list.lines() {
        // The further lines of a description are indented more.
        let is_command = line.starts_with("  ") && !line.starts_with("   ");
        if let Some(group) = is_command.then(|| headings.next()).flatten().flatten() {
            template.push_str(&format!("\n{style}{group} commands:{style:#}\n"));
        }
        template.extend([line, "\n"]);
    }
    root.help_template(format!("{template}\n{style}Global options:{style:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::{definition, examples::EXAMPLES, parse};

    /// Two screens.
    const SHORT_HELP_LINES_MAX: usize = 100;

    #[test]
    fn every_command_is_in_one_group() {
        let mut root = definition();
        root.build();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped, "put each command into GROUPS");
    }

    #[test]
    fn every_short_help_fits_two_screens() {
        for (path, page) in short_helps() {
            assert!(page.lines().count() <= SHORT_HELP_LINES_MAX, "{path} -h is too long:\n{page}");
        }
    }

    #[test]
    fn every_kind_of_resource_is_named() {
        for (path, page) in short_helps() {
            assert!(!page.contains("List all resources of this kind"), "add {path} to KINDS");
        }
    }

    #[test]
    fn every_example_parses() {
        let mut count = 0;
        for (path, page) in short_helps() {
            let Some((_, examples)) = page.split_once("\nExamples:\n") else { continue };
            for line in examples.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("  # ")) {
                assert!(line.starts_with(&format!("  {path}")), "{path} -h has a wrapped example: {line}");
                let words = line.split_whitespace().take_while(|word| !["<", ">"].contains(word));
                parse(words.map(Into::into).collect()).unwrap_or_else(|error| panic!("{line}: {error}"));
                count += 1;
            }
        }
        assert_eq!(count, EXAMPLES.len(), "an example names a command that does not exist");
    }

    #[test]
    fn everyday_and_troubleshooting_commands_have_an_example() {
        let root = definition();
        for name in GROUPS.iter().take(2).flat_map(|(_, names)| *names) {
            let command = root.find_subcommand(name).unwrap();
            let group_itself = usize::from(command.has_subcommands());
            for path in paths(command, name).into_iter().skip(group_itself) {
                assert!(EXAMPLES.iter().any(|(of, ..)| *of == path), "add an example of {path} to EXAMPLES");
            }
        }
    }

    #[test]
    fn the_reviewed_help_is_current() {
        let mut text = String::new();
        for (path, page) in short_helps() {
            let is_kept = |section: &&str| path == "quoratectl" || !section.starts_with("Global options:");
            let sections: Vec<&str> = page.trim_end().split("\n\n").filter(is_kept).collect();
            text.push_str(&format!("$ {path} -h\n{}\n\n", sections.join("\n\n")));
        }
        let text = text.trim_end();
        insta::with_settings!({ snapshot_path => "../../tests/golden", prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!("help-of-every-command", text);
        });
    }

    /// Each command, with what its `-h` prints on a terminal of 100 columns.
    fn short_helps() -> Vec<(String, String)> {
        let root = grouped(definition().term_width(100));
        let mut pages = Vec::new();
        for path in paths(&root, "quoratectl") {
            let page = root.clone().try_get_matches_from(path.split(' ').chain(["-h"])).unwrap_err();
            assert!(!page.use_stderr(), "{path}: {page}");
            pages.push((path, page.to_string()));
        }
        pages
    }

    /// A command, and then all below it.
    fn paths(command: &Command, path: &str) -> Vec<String> {
        let mut found = vec![path.to_owned()];
        for below in command.get_subcommands() {
            found.extend(paths(below, &format!("{path} {}", below.get_name())));
        }
        found
    }
}
