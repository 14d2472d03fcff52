//! The command that starts a node, as other commands print it. Root must be able to paste it: where the package's systemd
//! unit runs the node, it is `systemctl`, and otherwise it runs as the owner of the data directory.

use super::join::config_flag;
use crate::{config::NodeConfig, ownership::DirectoryOwner};
use std::{fs, path::Path};

/// The settings file that the unit names.
const UNIT_CONFIG: &str = "/etc/quorate/node.toml";
/// Where the package, or an operator, installs the unit.
const UNITS: [&str; 3] = [
    "/etc/systemd/system/quorate.service",
    "/usr/lib/systemd/system/quorate.service",
    "/lib/systemd/system/quorate.service",
];
/// Exists only if systemd has booted the machine.
const SYSTEMD_RUNS: &str = "/run/systemd/system";
const START_UNIT: &str = "systemctl enable --now quorate";

/// The command that starts the node with these settings on this machine.
#[must_use]
pub fn here(settings: &NodeConfig, config: Option<&Path>) -> String {
    if has_unit(config) {
        return START_UNIT.to_owned();
    }
    format!("{}quorate run{}", DirectoryOwner::of(&settings.data_dir).run_as(), config_flag(config))
}

/// The settings file and the start command of a further machine, which is assumed to be set up like this one.
pub(super) fn elsewhere(config: Option<&Path>) -> (&'static str, &'static str) {
    if has_unit(config) { (UNIT_CONFIG, START_UNIT) } else { ("node.toml", "quorate run --config node.toml") }
}

fn has_unit(config: Option<&Path>) -> bool {
    let real = |file: &Path| fs::canonicalize(file).ok();
    config.and_then(real).is_some_and(|config| Some(config) == real(Path::new(UNIT_CONFIG)))
        && Path::new(SYSTEMD_RUNS).exists()
        && UNITS.iter().any(|unit| Path::new(unit).exists())
}
