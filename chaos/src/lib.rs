//! Injects faults into Quorate and checks its guarantees.
//!
//! [`sim`] drives only the pure core, at thousands of runs a minute, each reproducible from its seed. [`run`] injects
//! faults into real processes and records a [`history`], which [`invariant`] checks. [`mutations`] proves that those
//! checks can fail.

mod bugs;
pub mod history;
pub mod invariant;
pub mod mutations;
pub mod run;
pub mod sim;
pub mod soak;
