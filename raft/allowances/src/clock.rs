//! This machine's two clocks, supplied by the caller. This crate never reads a system clock, so a simulation can give
//! each node its own clock rate and offset. Timers (for sleeping) come from tokio.

/// The clocks of one machine.
pub trait Clock: Send + Sync + 'static {
    /// Monotonic microseconds since an arbitrary instant of this boot, including time spent suspended.
    fn boot_us(&self) -> u64;

    /// This machine's UTC in milliseconds since the Unix epoch. It may be set wrong.
    fn utc_ms(&self) -> u64;
}
