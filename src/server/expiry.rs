//! Warns in the log of certificates that expire soon: at once, daily, and when they have expired.

use std::collections::BTreeMap;

use crate::telemetry::access::Certificate;

const DAY_S: u64 = 86_400;
/// A certificate that expires within this time causes a warning.
const WARNING_S: u64 = 14 * DAY_S;

/// For each certificate that was warned of: its expiry, and the day of the warning, counted from it.
#[derive(Default)]
pub(super) struct ExpiryWarnings(BTreeMap<Certificate, (u64, i128)>);

impl ExpiryWarnings {
    /// Logs the warnings that are due. All times are Unix seconds.
    pub(super) fn log(&mut self, expiries: BTreeMap<Certificate, u64>, now_s: u64) {
        for (certificate, expiry) in expiries {
            if self.is_due(certificate, expiry, now_s) {
                warn(certificate, expiry.saturating_sub(now_s));
            }
        }
    }

    fn is_due(&mut self, certificate: Certificate, expiry: u64, now_s: u64) -> bool {
        let warning = (expiry, (i128::from(now_s) - i128::from(expiry)).div_euclid(DAY_S.into()));
        expiry.saturating_sub(now_s) < WARNING_S && self.0.insert(certificate, warning) != Some(warning)
    }
}

fn warn(certificate: Certificate, left_s: u64) {
    let what = certificate.to_string();
    let days = left_s / DAY_S;
    match (certificate == Certificate::Server, left_s) {
        (true, 0) => tracing::error!(
            "the server certificate has expired (grpc.tls.cert_file): clients will refuse to connect"
        ),
        (true, _) => tracing::warn!(days, "the server certificate expires soon (grpc.tls.cert_file)"),
        (false, 0) => tracing::error!(what, "a certificate has expired: replace it"),
        (false, _) => tracing::warn!(what, days, "a certificate expires soon: replace it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_daemon_warns_daily_from_two_weeks_before() {
        let mut warnings = ExpiryWarnings::default();
        let expiry = 100 * DAY_S;
        let hours = (0..102 * 24).filter(|hour| warnings.is_due(Certificate::Server, expiry, hour * 3_600));
        let days: Vec<u64> = hours.map(|hour| hour / 24).collect();
        assert_eq!(days, (86..=101).collect::<Vec<_>>());
    }
}
