//! The examples at the end of a command's help and man page. The tests of `help.rs` parse each one.

use clap::Command;

/// The command whose help has the example, what the example does, and the words that follow the command. A line must
/// fit 100 columns, because clap would wrap it.
pub(super) const EXAMPLES: &[(&str, &str, &str)] = &[
    ("", "Create or replace the routes, upstreams and other resources of a file.", "apply -f shop.yaml"),
    ("", "Create an API key for the consumer acme.", "keys create --consumer acme"),
    ("", "Find out why recent requests were rejected.", "requests list"),
    ("apply", "Create or replace the resources of a file, and delete none.", "-f shop.yaml"),
    ("apply", "Also delete the other resources of the owner shop.", "-f shop.yaml --owner shop --prune"),
    ("apply", "Roll the change back if clearly more requests fail within 5 minutes.", "-f shop.yaml --watch 5min"),
    ("diff", "Show what applying a file would change.", "-f shop.yaml"),
    ("diff", "Exit with 1 if the cluster differs from the files in a folder.", "-f gateway --prune --exit-code"),
    ("validate", "Check a file against the cluster, and change nothing.", "-f shop.yaml"),
    ("export", "Write all resources to a file.", "> all.yaml"),
    ("routes list", "List the routes, with their methods of authentication.", "--wide"),
    ("routes get", "Show the route orders.", "orders"),
    ("routes delete", "Delete the route orders.", "orders"),
    ("upstreams list", "List the upstreams as JSON.", "-o json"),
    ("upstreams get", "Show the upstream stock.", "stock"),
    ("upstreams delete", "Delete the upstream stock.", "stock"),
    ("upstreams health", "Show which targets of the upstream stock are healthy.", "stock"),
    ("consumers create", "Create a consumer with a role and a plan.", "acme --role customer --set plan=free"),
    ("consumers update", "Move acme to the plan pro.", "acme --set plan=pro"),
    ("consumers list", "List the consumers with the plan pro.", "--where plan=pro"),
    ("consumers get", "Find out whether the requests of acme pass, and what it has used.", "acme"),
    ("consumers delete", "Delete acme and its keys.", "acme"),
    ("consumers erase", "Erase acme, as after a request to delete personal data.", "acme"),
    ("consumers release", "Accept tokens that name the deleted consumer acme again.", "acme"),
    ("consumers disable", "Reject the keys of acme until it is enabled.", "acme"),
    ("consumers enable", "Accept the keys of acme again.", "acme"),
    ("keys create", "Create a key that expires after 90 days.", "--consumer acme --name ci --expires 90d"),
    ("keys create", "Write only the key to a file.", "--consumer acme --quiet > acme.key"),
    ("keys list", "List the keys of acme, with their IDs.", "--consumer acme"),
    ("keys list", "List the valid keys that were not used for 90 days.", "--state active --unused-for 90d"),
    ("keys show", "Show a key by the ID that `keys list` prints.", "KEY_ID"),
    ("keys rotate", "Create a new secret, and accept the old one for 7 more days.", "KEY_ID --overlap 7d"),
    ("keys rotate", "Retire the old secret early, if it was not used for a day.", "KEY_ID --finish"),
    ("keys renew", "Renew the keys that expire within 14 days.", "--ending-within 14d --expires 90d"),
    ("keys update", "Replace the scopes of a key.", "KEY_ID --scopes orders:read,orders:write"),
    ("keys pause", "Reject a key while you investigate its use.", "KEY_ID"),
    ("keys resume", "Accept the key again.", "KEY_ID"),
    ("keys revoke", "Revoke a key by the ID that `keys list` prints.", "KEY_ID"),
    ("keys import", "Import the keys that `quorate import --keys` has written.", "keys.csv"),
    ("keys export", "Write the hashes of the keys of acme to a file.", "--consumer acme > keys.jsonl"),
    ("limits list", "List the limits as JSON.", "-o json"),
    ("limits get", "Show the limit monthly.", "monthly"),
    ("limits delete", "Delete the limit monthly, with its counts.", "monthly"),
    ("limits usage", "Show how much of the quota monthly acme has left.", "monthly --subject acme"),
    ("limits override", "Give acme a quota of its own.", "monthly --subject acme --quota 5000/month"),
    ("limits override", "Give acme a rate of its own for 2 hours.", "speed --subject acme --rate 100/s --for 2h"),
    ("limits grant", "Give acme 1,000 more in this window.", "monthly --subject acme --amount 1000 --id order-17"),
    ("limits take-back", "Take back what is left of the grant order-17.", "monthly --subject acme --id order-17"),
    ("limits reset", "Make the whole quota available to acme again.", "monthly --subject acme"),
    ("limits report", "Print each subject's use in the previous window.", "monthly --window previous --csv"),
    ("top", "Refresh the view every 5 seconds.", "--interval 5s"),
    ("requests show", "Explain a failure by the X-Request-Id of its response.", "REQUEST_ID"),
    ("requests list", "List the server errors of the last hour.", "--status 5xx --since 1h"),
    ("requests list", "Count the recorded failures by route and reason.", "--summary"),
    ("explain", "Find out whether a key may send a request.", "--key-id KEY_ID GET /orders/7"),
    ("explain", "Do the same for the token in a file.", "--token - GET https://api.example.com/orders/7 < token"),
    ("history", "List the latest revisions, one on each line.", "--brief"),
    ("history", "Show the changes of the route orders.", "route orders"),
    ("rollback", "Show what undoing revision 42 would change.", "42 --dry-run"),
    ("rollback", "Undo revision 42.", "42"),
    ("console", "Sign in to the console of the cluster with the context prod.", "--context prod"),
    ("secrets set", "Store a file's content, which resources refer to as secret:orders.", "orders < token.txt"),
    ("cache purge", "Purge one path of the route orders.", "orders --path /orders/7"),
    ("usage records", "Print the records after the cursor of the last run.", "--after CURSOR --csv"),
    ("policies test", "Run test cases as if shop.yaml were applied.", "-f cases.yaml -r shop.yaml"),
    ("tokens revoke", "Revoke the tokens that corp has issued to alice so far.", "--issuer corp --subject alice"),
    ("suspensions add", "Block a network for 6 hours.", "--ip 198.51.100.0/24 --for 6h --reason scraper"),
    ("cluster join-token", "Create a token for `quorate join` that is valid for 2 hours.", "--expires 2h"),
    ("cluster whatif", "Show what losing the zone east would do.", "--lose zone:east"),
    ("cluster settings set", "Let five nodes vote.", "--voters 5"),
    ("members replace", "Replace the dead node node3.", "node3"),
    ("snapshot save", "Save a backup.", "backup.quorate"),
    ("operators create", "Create an operator, and write her context to alice.toml.", "alice --role operator"),
    ("audit", "Show the changes that alice has made in the last 24 hours.", "--actor alice --since 24h"),
    ("contexts use", "Send later commands to the cluster of the context prod.", "prod"),
];

/// Adds the examples to a command and to all below it. `path` is the command's words after the program's name.
pub(super) fn added(command: Command, path: &str) -> Command {
    let mut text = String::new();
    for (_, purpose, arguments) in EXAMPLES.iter().filter(|(of, ..)| *of == path) {
        let line = format!("{path} {arguments}");
        text.push_str(&format!("\n  # {purpose}\n  quoratectl {}", line.trim_start()));
    }
    let command = command.mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        added(below, path.trim_start())
    });
    if text.is_empty() {
        return command;
    }
    let rest = command.get_after_help().map(|rest| format!("\n\n{rest}")).unwrap_or_default();
    command.after_help(format!("Examples:{text}{rest}"))
}
