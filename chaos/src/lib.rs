//! Injects faults into Quorate and checks its guarantees.
//!
//! [`run`] injects faults into real processes and records a [`history`], which [`invariant`] checks. [`mutations`]
//! proves that those checks can fail. [`life`] lets an operator work on a cluster for years.
//! The simulation of the pure core is the crate [`sim`].

pub mod history;
pub mod invariant;
pub mod life;
pub mod mutations;
pub mod run;
pub mod soak;
