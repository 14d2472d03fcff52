//! Finds environment variables that were meant as settings, but name none.
//!
//! Not every unknown `QUORATE_` variable is a mistake: `quoratectl` and users' scripts have their own, and Kubernetes
//! adds several for each Service. Only a misspelt setting therefore stops the program.

use super::ConfigError;
use crate::command_line::NodeCommandLine;
use clap::{Arg, CommandFactory};
use std::{collections::BTreeSet, ffi::OsStr};

const PREFIX: &str = "QUORATE_";

/// The variables that begin like the settings of a section, such as `QUORATE_GATEWAY_`, but have no effect.
#[must_use]
pub fn ignored_variables() -> Vec<String> {
    let known = known_names();
    let sections: BTreeSet<&str> = known.iter().filter_map(|name| Some(name.split_once('_')?.0)).collect();
    let is_in_section = |name: &String| name.split_once('_').is_some_and(|(section, _)| sections.contains(section));
    unknown_names(&known).filter(is_in_section).map(|name| format!("{PREFIX}{name}")).collect()
}

/// Fails if the name of a variable is a typing mistake away from that of a setting.
pub(super) fn reject_misspelt() -> Result<(), ConfigError> {
    let known = known_names();
    let misspelt = unknown_names(&known).find_map(|name| {
        let meant = policy::nearest(&name, known.iter().map(String::as_str))?;
        Some(ConfigError::Misspelt { variable: format!("{PREFIX}{name}"), meant: format!("{PREFIX}{meant}") })
    });
    misspelt.map_or(Ok(()), Err)
}

/// The variables that any command reads, without the prefix.
pub(super) fn known_names() -> BTreeSet<String> {
    let program = NodeCommandLine::command();
    let arguments = program.get_subcommands().flat_map(clap::Command::get_arguments);
    arguments.filter_map(Arg::get_env).filter_map(without_prefix).collect()
}

fn unknown_names(known: &BTreeSet<String>) -> impl Iterator<Item = String> {
    let names = std::env::vars_os().filter_map(|(variable, _)| without_prefix(&variable));
    names.filter(move |name| !known.contains(name) && !is_service_link(name))
}

fn without_prefix(variable: &OsStr) -> Option<String> {
    variable.to_str()?.strip_prefix(PREFIX).map(str::to_owned)
}

/// Whether the name has a form that Kubernetes derives from a Service: `…_SERVICE_HOST`, `…_PORT` or `…_PORT_…`.
fn is_service_link(name: &str) -> bool {
    name.ends_with("SERVICE_HOST") || name.split('_').any(|word| word == "PORT")
}
