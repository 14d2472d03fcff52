//! Logs a warning before a certificate of the HTTPS listener expires. (The node's own certificate is renewed
//! automatically.)

use clock::SystemClock;
use gateway::listen::Expiry;
use std::time::Duration;

/// How long before expiry the warnings start.
const AHEAD_MS: u64 = 30 * DAY_MS;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// How often the warning is repeated.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// How often to check for changed certificates.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Warns once a day, and immediately when the certificates change. Runs until aborted.
pub(super) async fn warn_before_expiry(gateway: gateway::GatewayHandle, clock: SystemClock) {
    let mut said: Option<(Vec<Expiry>, tokio::time::Instant)> = None;
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    loop {
        checks.tick().await;
        let expiries = gateway.expiries();
        if said.as_ref().is_some_and(|(known, at)| *known == expiries && at.elapsed() < INTERVAL) {
            continue;
        }
        for (certificate, days) in ending(&expiries, clock.utc_ms()) {
            if days < 0 {
                tracing::error!(%certificate, "a certificate of the HTTPS listener has expired: clients reject it");
            } else {
                tracing::warn!(%certificate, days, "a certificate of the HTTPS listener expires soon");
            }
        }
        said = Some((expiries, tokio::time::Instant::now()));
    }
}

/// The certificates that expire soon, with the days left. Negative if already expired.
fn ending(expiries: &[Expiry], now_ms: u64) -> impl Iterator<Item = (&str, i64)> {
    expiries.iter().filter(move |one| one.not_after_ms < now_ms.saturating_add(AHEAD_MS)).map(move |one| {
        let left = i64::try_from(one.not_after_ms).unwrap_or(i64::MAX) - i64::try_from(now_ms).unwrap_or(i64::MAX);
        (one.certificate.as_str(), left.div_euclid(DAY_MS.cast_signed()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_reported_from_a_month_before_expiry() {
        let at = |days: u64| Expiry { certificate: days.to_string(), not_after_ms: days * DAY_MS };
        let all = [at(1), at(100), at(101), at(129), at(130), at(131)];
        let found: Vec<_> = ending(&all, 100 * DAY_MS + 1).collect();
        assert_eq!(found, [("1", -100), ("100", -1), ("101", 0), ("129", 28), ("130", 29)]);
    }
}
