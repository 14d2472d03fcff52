//! Decides when to renew a certificate: when its CA suggests (ARI, RFC 9773), otherwise after two thirds of its
//! lifetime. If the CA is down or rejects the order, that leaves operators weeks to react.

use std::time::Duration;

/// The window in which renewal should start, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RenewalWindow {
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
}

/// The validity period of a certificate, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CertificateLife {
    pub(super) not_before_ms: u64,
    pub(super) not_after_ms: u64,
}

/// When to renew a certificate. `chance` is a random value that picks a point in the window, because CAs want renewals
/// spread out. It must be the same on every node for a given certificate.
pub(super) fn renew_at(life: CertificateLife, suggested: Option<RenewalWindow>, chance: u32) -> u64 {
    let length_ms = life.not_after_ms.saturating_sub(life.not_before_ms);
    let before_end = |part: u64| life.not_after_ms.saturating_sub(length_ms / part);
    let Some(window) = suggested else { return before_end(3) };
    let width_ms = u128::from(window.end_ms.saturating_sub(window.start_ms));
    let into_ms = u64::try_from((width_ms * u128::from(chance)) >> u32::BITS).unwrap_or(0);
    // Keep at least a sixth of the lifetime for retries, even if the CA suggests a later time.
    window.start_ms.saturating_add(into_ms).min(before_end(6))
}

/// The backoff after this many consecutive failures. It allows five attempts in the first hour, which is Let's
/// Encrypt's limit for one domain, and slows to two a day.
pub(super) fn retry_after(failures: u32) -> Duration {
    const FIRST: Duration = Duration::from_secs(60);
    const MOST: Duration = Duration::from_secs(12 * 60 * 60);
    FIRST.saturating_mul(3_u32.saturating_pow(failures.saturating_sub(1))).min(MOST)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;
    const LIFE: CertificateLife = CertificateLife { not_before_ms: 100 * DAY, not_after_ms: 190 * DAY };

    #[test]
    fn renewal_starts_with_a_third_of_the_lifetime_left() {
        assert_eq!(renew_at(LIFE, None, 7), 160 * DAY);
        let short = CertificateLife { not_before_ms: 0, not_after_ms: 6 * DAY };
        assert_eq!(renew_at(short, None, 7), 4 * DAY);
        let damaged = CertificateLife { not_before_ms: DAY, not_after_ms: 0 };
        assert_eq!(renew_at(damaged, None, 7), 0);
    }

    #[test]
    fn the_window_of_the_ca_takes_precedence_unless_too_late() {
        let window = |start: u64, end: u64| Some(RenewalWindow { start_ms: start * DAY, end_ms: end * DAY });
        assert_eq!(renew_at(LIFE, window(150, 152), 0), 150 * DAY);
        assert_eq!(renew_at(LIFE, window(150, 152), 1 << 31), 151 * DAY);
        assert!((151 * DAY..152 * DAY).contains(&renew_at(LIFE, window(150, 152), u32::MAX)));
        assert_eq!(renew_at(LIFE, window(90, 90), 5), 90 * DAY, "it was revoked: at once");
        assert_eq!(renew_at(LIFE, window(189, 300), 5), 175 * DAY);
        assert_eq!(renew_at(LIFE, window(152, 150), u32::MAX), 152 * DAY, "a window that is none");
    }

    #[test]
    fn retries_back_off_up_to_twelve_hours() {
        let minutes: Vec<u64> = (1..10).map(|failures| retry_after(failures).as_secs() / 60).collect();
        assert_eq!(minutes, [1, 3, 9, 27, 81, 243, 720, 720, 720]);
        assert_eq!(retry_after(u32::MAX).as_secs(), 12 * 60 * 60);
    }
}
