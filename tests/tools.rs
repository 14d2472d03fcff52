//! Quorate beside other programs: load balancers, monitoring, packaging and third-party suites.

mod ansible;
mod check;
mod decisions;
mod imported_proxies;
mod load_balancer;
mod monitoring;
mod outside_servers;
pub mod packages;
mod suites;
mod telemetry;
mod terraform;
mod vault;
