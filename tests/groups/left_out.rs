//! Ends the output of `cargo test --workspace` with the slow groups that it left out. It tests nothing.
#![allow(clippy::print_stdout, reason = "printing is its job")]

fn main() {
    if std::env::args().any(|argument| ["--list", "--ignored", "--include-ignored"].contains(&argument.as_str())) {
        return;
    }
    println!("\nThe quick tests have ended. These slow groups were left out:\n");
    for (name, description) in workspace_groups::slow() {
        println!("    {name:<14}{description}");
    }
    println!("\nRun some with `.ci/slow GROUP...`, or all with `.ci/slow`. See docs/internals/testing.md.");
}
