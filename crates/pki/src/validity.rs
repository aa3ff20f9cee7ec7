//! Validity periods.

use jiff::Timestamp;
use rcgen::CertificateParams;

/// A day, in seconds.
pub const DAY: i64 = 86_400;
/// Certificates are backdated by this many seconds to allow for clock skew.
pub const BACKDATE_SECONDS: i64 = 300;

/// Adds `seconds` to a timestamp.
pub fn add_seconds(from: Timestamp, seconds: i64) -> Timestamp {
    Timestamp::from_second(from.as_second().saturating_add(seconds)).unwrap_or(Timestamp::MAX)
}

/// Makes a certificate valid from shortly before `now` until `not_after`.
pub(crate) fn set_validity(params: &mut CertificateParams, now: Timestamp, not_after: Timestamp) {
    params.not_before = date(add_seconds(now, -BACKDATE_SECONDS));
    params.not_after = date(not_after);
}

fn date(at: Timestamp) -> time::OffsetDateTime {
    // Both types support the years -9999 to 9999.
    time::OffsetDateTime::from_unix_timestamp(at.as_second()).unwrap_or(time::OffsetDateTime::UNIX_EPOCH)
}
