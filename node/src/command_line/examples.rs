//! The examples at the end of a command's help and man page. `tests.rs` parses each one. A line must fit 100 columns,
//! because clap would wrap it.

pub(super) const PROGRAM: &str = "\
Examples:
  # Try Quorate on this machine, with three nodes and an example API.
  quorate dev
  # Run a node that `init` or `join` has prepared.
  quorate run --config /etc/quorate/node.toml

Use `quoratectl` to manage the routes, keys and members of a running cluster.";

pub(super) const DEV: &str = "\
Examples:
  # Start three nodes with an example API, and print a key for it.
  quorate dev
  # Put an API key and a limit in front of your own API.
  quorate dev --upstream http://127.0.0.1:8000 --limit 100/min
  # Apply your resource file each time you save it.
  quorate dev --config api.yaml --watch";

pub(super) const INIT: &str = "\
Examples:
  # Create a cluster, and write the first operator's context to /root/quorate.
  quorate init --config /etc/quorate/node.toml --context-dir /root/quorate";

pub(super) const JOIN: &str = "\
Examples:
  # Join through the member node1, with a token of `quoratectl cluster join-token`.
  quorate join --config /etc/quorate/node.toml --peer node1:7400 --token-file token.txt";

pub(super) const RUN: &str = "\
Examples:
  # Run a node that `init` or `join` has prepared.
  quorate run --config /etc/quorate/node.toml
  # Join through the member node1 first, if the data directory is new.
  quorate run --config /etc/quorate/node.toml --peer node1:7400 --token-file token.txt";

pub(super) const CHECK: &str = "\
Examples:
  # Check a node's settings.
  quorate check /etc/quorate/node.toml
  # Check a folder and a file of resources together, without a cluster.
  quorate check teams common.yaml
  # List the steps that an upgrade to this release needs.
  quorate check --upgrade export.yaml /etc/quorate/node.toml";

pub(super) const SCHEMA: &str = "\
Examples:
  # Write the schema to a file that your editor can use.
  quorate schema > resources.schema.json";

pub(super) const IMPORT: &str = "\
Examples:
  # Convert a configuration of Kong, and write its keys for `quoratectl keys import`.
  quorate import kong kong.yaml -o shop.yaml --keys keys.csv
  # Create routes from an OpenAPI description.
  quorate import openapi openapi.yaml -o shop.yaml";

pub(super) const SERVE_ISOLATED: &str = "\
Examples:
  # Serve without a majority for at most 30 minutes.
  quorate serve-isolated --for 30min --config /etc/quorate/node.toml";

pub(super) const RECOVER: &str = "\
Examples:
  # Show what a recovery from this stopped node would lose.
  quorate recover --config /etc/quorate/node.toml
  # Make this node the only member.
  quorate recover --config /etc/quorate/node.toml --force-new-cluster";

pub(super) const MIGRATE: &str = "\
Examples:
  # Stop all nodes, and run this on each.
  quorate migrate --config /etc/quorate/node.toml";

pub(super) const INSPECT: &str = "\
Examples:
  # Verify a backup, and show its revision.
  quorate snapshot inspect backup.quorate";

pub(super) const RESTORE: &str = "\
Examples:
  # Restore a backup of revision 471, and accept that all later changes are lost.
  quorate snapshot restore backup.quorate --config /etc/quorate/node.toml --accept-loss-after 471";
