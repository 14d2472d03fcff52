//! The groups of commands in `quoratectl --help`. clap has no headings for commands, so this file puts them into the list
//! that clap renders.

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

    #[test]
    fn every_command_is_in_one_group() {
        let mut root = crate::command_line::definition();
        root.build();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped, "put each command into GROUPS");
    }
}
