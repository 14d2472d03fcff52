//! The seeded simulations of limits and leases.

mod accounts;
mod crowd;
mod crowds;
mod dates;
mod figures;
mod ledger;
mod local_use;
mod plans;
mod seeds;
mod trio;
mod whole_rate;
