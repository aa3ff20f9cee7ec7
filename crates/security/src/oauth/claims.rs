//! Validates a token's claims against a listener's settings (RFC 7519). Pure.

use std::time::Duration;

use ottla_config::OAuth;
use ottla_log::TimestampMs;
use serde_json::Value;

use super::{Claims, TokenError};
use crate::sasl::Identity;

/// A client may not re-authenticate within one second, so its session must last longer than that.
const MIN_LIFETIME_SECS: f64 = 2.0;
/// One year, because Java clients convert the lifetime to nanoseconds.
const MAX_LIFETIME_SECS: f64 = 365.0 * 86_400.0;

/// Returns the identity of the token's holder, with its session lifetime.
pub(super) fn validate(claims: &Claims, expected: &OAuth, now: TimestampMs) -> Result<Identity, TokenError> {
    let require = |is_met: bool, reason| if is_met { Ok(()) } else { Err(TokenError::Claim(reason)) };
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let seconds_until = |name: &str| Some(claims.get(name)?.as_f64()? - now.0 as f64 / 1000.0);

    let skew = expected.clock_skew.as_secs_f64();
    let remaining = seconds_until("exp").ok_or(TokenError::Claim("has no expiration time (exp)"))?;
    require(remaining > -skew, "has expired")?;
    require(seconds_until("nbf").is_none_or(|wait| wait <= skew), "is not valid yet (nbf)")?;

    let issuer_matches = expected.issuer.is_none() || text("iss") == expected.issuer.as_deref();
    require(issuer_matches, "issuer does not match sasl.oauthbearer.expected.issuer")?;
    require(
        matches_audience(claims.get("aud"), &expected.audiences),
        "audience does not match sasl.oauthbearer.expected.audience",
    )?;

    let user = text(&expected.user_claim).map(str::trim).unwrap_or_default();
    require(!user.is_empty(), "has no user name in the claim set by sasl.oauthbearer.sub.claim.name")?;

    Ok(Identity {
        lifetime: Some(Duration::from_secs_f64(remaining.clamp(MIN_LIFETIME_SECS, MAX_LIFETIME_SECS))),
        ..Identity::user(user)
    })
}

fn matches_audience(audience: Option<&Value>, expected: &[String]) -> bool {
    let is_expected = |value: &Value| expected.iter().any(|name| value == name);
    match audience {
        _ if expected.is_empty() => true,
        Some(Value::Array(several)) => several.iter().any(is_expected),
        one => one.is_some_and(is_expected),
    }
}
