//! Clusters under faults and changes: failover, membership, recovery and upgrades.

mod disaster;
mod draining;
mod failover;
mod fences;
mod full_disk;
mod health;
mod lost_files;
mod membership;
mod node_keys;
mod old_disk;
mod outages;
mod outside_authority;
mod reachability;
mod remedies;
mod replacements;
mod restart;
mod rotations;
mod scale;
mod slowness;
mod spares;
mod upgrade;
mod wrong_date;
