//! Counts the calls that would bury all others: polling, and whatever a client without a certificate can cause. The first
//! call of each kind has a line of its own, so a summary hides only the times of its repeats.

use super::{AdminEvent, AdminLine, CallChannel};
use std::{collections::BTreeMap, net::IpAddr};

/// Maximum kinds of calls that are counted for operators. Further ones get their own lines.
const OPERATOR_KINDS_MAX: usize = 4_096;
/// Maximum kinds of unauthenticated calls, which bounds their lines in a minute. Further ones are counted together.
const ANONYMOUS_KINDS_MAX: usize = 256;
/// Failed handshakes with an operator's certificate that get their own lines: more than a few commands cause. There must
/// be a limit, because a client needs only the certificate to cause one, and not its key.
const HANDSHAKE_LINES_MAX: u64 = 20;

/// Whether repeats of a call are counted instead of logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Summarizing {
    Never,
    /// An operator's read or report that a program repeats. It is counted by connection, so that each command has a line.
    Polling,
    /// The caller has proved no identity. It is counted by IP address.
    Unauthenticated,
}

/// The recent calls, by the line that would summarize them.
#[derive(Default)]
pub(super) struct RepeatedCalls {
    of_operators: BTreeMap<AdminLine, CallCounts>,
    anonymous: BTreeMap<AdminLine, CallCounts>,
}

#[derive(Default)]
struct CallCounts {
    logged: u64,
    /// Since the last summary.
    left_out: u64,
}

impl RepeatedCalls {
    /// Whether a call gets its own line. Otherwise it is counted for the next summary.
    pub(super) fn admits(&mut self, line: &AdminLine, summarizing: Summarizing, ip: IpAddr) -> bool {
        let mut kind = AdminLine { event: AdminEvent::Summary, reason: None, ..line.clone() };
        match summarizing {
            Summarizing::Never => return true,
            // A browser spreads its requests over several connections.
            Summarizing::Polling if line.via == Some(CallChannel::Console) => kind.address = Some(ip.to_string()),
            Summarizing::Polling => {}
            Summarizing::Unauthenticated => (kind.address, kind.path) = (Some(ip.to_string()), None),
        }
        let counts = if line.operator.is_some() {
            if self.of_operators.len() >= OPERATOR_KINDS_MAX && !self.of_operators.contains_key(&kind) {
                return true;
            }
            self.of_operators.entry(kind).or_default()
        } else {
            if self.anonymous.len() >= ANONYMOUS_KINDS_MAX && !self.anonymous.contains_key(&kind) {
                kind = AdminLine { event: kind.event, via: kind.via, outcome: kind.outcome, ..AdminLine::default() };
            }
            self.anonymous.entry(kind).or_default()
        };
        let is_named_handshake = line.via == Some(CallChannel::Tls) && line.operator.is_some();
        let has_own_line = counts.logged < if is_named_handshake { HANDSHAKE_LINES_MAX } else { 1 };
        *if has_own_line { &mut counts.logged } else { &mut counts.left_out } += 1;
        has_own_line
    }

    /// One line for each kind of call that was left out since the last time. The other kinds are forgotten.
    pub(super) fn take_summaries(&mut self) -> Vec<AdminLine> {
        let mut summaries = Vec::new();
        for table in [&mut self.of_operators, &mut self.anonymous] {
            table.retain(|kind, counts| {
                let count = Some(std::mem::take(&mut counts.left_out)).filter(|count| *count > 0);
                summaries.extend(count.map(|_| AdminLine { count, ..kind.clone() }));
                count.is_some()
            });
        }
        summaries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(operator: Option<&str>, via: CallChannel, port: u32) -> AdminLine {
        let (operator, address) = (operator.map(str::to_owned), Some(format!("10.0.0.1:{port}")));
        AdminLine { operator, via: Some(via), address, ..AdminLine::default() }
    }

    fn counts(calls: &mut RepeatedCalls) -> Vec<u64> {
        calls.take_summaries().iter().map(|line| line.count.unwrap()).collect()
    }

    #[test]
    fn polling_has_one_line_a_minute_and_each_connection_has_its_own() {
        let mut calls = RepeatedCalls::default();
        let poll = |calls: &mut RepeatedCalls, port| {
            calls.admits(&call(Some("ada"), CallChannel::Grpc, port), Summarizing::Polling, [10, 0, 0, 1].into())
        };
        assert_eq!([1, 1, 1, 2].map(|port| poll(&mut calls, port)), [true, false, false, true]);
        assert_eq!(counts(&mut calls), [2]);
        assert!(!poll(&mut calls, 1));
        assert_eq!((counts(&mut calls), counts(&mut calls)), (vec![1], vec![]));
        assert!(poll(&mut calls, 1), "after a quiet minute");
    }

    #[test]
    fn a_flood_is_bounded_and_counted_and_hides_no_operator() {
        let mut calls = RepeatedCalls::default();
        let mut fail = |operator, number: u32, ip: u32| {
            calls.admits(
                &call(operator, CallChannel::Tls, number),
                Summarizing::Unauthenticated,
                ip.to_be_bytes().into(),
            )
        };
        assert_eq!((0..5_000).filter(|number| fail(None, *number, *number)).count(), 257);
        assert_eq!((0..50).filter(|number| fail(Some("ada"), *number, 1)).count(), 20);
        assert_eq!(counts(&mut calls), [30, 5_000 - 257]);
    }
}
