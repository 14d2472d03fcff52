//! The `Date` header. Each worker formats it once a second.

use crate::options::GatewayClock;
use http::HeaderValue;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};

/// The header line for the current second.
#[derive(Default)]
pub(crate) struct DateField(Mutex<DatedLine>);

#[derive(Default)]
struct DatedLine {
    line: Vec<u8>,
    value: Option<HeaderValue>,
    /// When that second ends, on the boot clock.
    until_us: u64,
}

impl DateField {
    /// Writes the header line. `now_us` is a recent reading of the boot clock.
    pub(crate) fn write(&self, clock: &dyn GatewayClock, now_us: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.current(clock, now_us).line);
    }

    /// The header's value. `now_us` is a recent reading of the boot clock.
    pub(crate) fn value(&self, clock: &dyn GatewayClock, now_us: u64) -> Option<HeaderValue> {
        self.current(clock, now_us).value.clone()
    }

    fn current(&self, clock: &dyn GatewayClock, now_us: u64) -> MutexGuard<'_, DatedLine> {
        let mut dated = self.0.lock();
        if now_us >= dated.until_us {
            let now_ms = clock.presumed().0;
            let now =
                i64::try_from(now_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
            let text = now.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
            dated.line = format!("date: {text}\r\n").into_bytes();
            dated.value = HeaderValue::try_from(text).ok();
            dated.until_us = now_us + (1000 - now_ms % 1000) * 1000;
        }
        dated
    }
}
