//! Black-box tests of the importers.

mod assignments;
mod backups;
mod callers;
mod counters;
mod defaults;
mod error_pages;
mod exposure;
mod gateway_api;
mod idioms;
mod in_flight;
mod large;
mod listeners;
mod ordered_rules;
mod partial_matches;
mod plugin_protection;
mod protection;
mod repeated;
mod saved_files;
mod settings;
mod sites;
mod unknown;
mod unreadable;
mod untrusted;
mod variables;
