//! The admin API, the command line and the console.

mod admin_api;
mod admin_flow;
pub mod admin_log;
mod audit;
mod bad_input;
mod command_line;
mod compliance;
mod console;
mod cures;
mod disclosure;
mod first_steps;
mod gitops;
mod history;
mod leaving;
mod listings;
mod owners;
mod policy_tests;
mod requests;
mod resources;
mod saved_settings;
pub mod secrets;
pub mod sign_ups;
mod snapshot;
mod team_reads;
mod team_requests;
mod teams;
mod top;
