//! Clusters under faults and changes: failover, membership, recovery and upgrades.

mod disaster;
mod draining;
mod failover;
mod full_disk;
mod health;
mod membership;
mod node_keys;
mod outages;
mod outside_authority;
mod restart;
mod rotations;
mod scale;
mod upgrade;
mod wrong_date;
