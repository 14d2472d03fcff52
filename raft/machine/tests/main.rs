//! Black-box tests of the replicated state: its behaviour, its rejections and its encoding. One file per kind of test.

mod audit;
mod bucket;
mod bucket_cap;
mod bucket_change;
mod cap;
mod crowds;
mod frozen;
mod hostile;
mod key_edits;
mod owners;
mod plans;
mod property;
mod purity;
mod quota;
mod removal;
mod restore;
mod scripts;
mod sharing;
mod sticky;
mod suspensions;
mod teams;
mod upkeep;
mod usage_ledger;
