//! The admin API, the command line and the console.

mod admin_api;
mod admin_flow;
mod audit;
mod bad_input;
mod command_line;
mod compliance;
mod console;
mod disclosure;
mod first_steps;
mod history;
mod listings;
mod owners;
mod requests;
mod resources;
mod saved_settings;
pub mod secrets;
pub mod sign_ups;
mod snapshot;
mod top;
