//! Validates a token's claims against a listener's settings (RFC 7519). Pure.

use std::time::Duration;

use ottla_config::OAuth;
use ottla_log::TimestampMs;
use serde_json::Value;

use super::{Claims, TokenError};
use crate::sasl::Identity;

/// A client may not re-authenticate within one second, so its session must last longer than that.
const SHORTEST: f64 = 2.0;
/// One year, because Java clients convert the lifetime to nanoseconds.
const LONGEST: f64 = 365.0 * 86_400.0;

/// Returns the identity of the token's holder, with its session lifetime.
pub(super) fn judge(claims: &Claims, expected: &OAuth, now: TimestampMs) -> Result<Identity, TokenError> {
    let demand = |holds: bool, otherwise| if holds { Ok(()) } else { Err(TokenError::Claim(otherwise)) };
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let until = |name: &str| Some(claims.get(name)?.as_f64()? - now.0 as f64 / 1000.0);

    let skew = expected.clock_skew.as_secs_f64();
    let left = until("exp").ok_or(TokenError::Claim("has no expiration time (exp)"))?;
    demand(left > -skew, "has expired")?;
    demand(until("nbf").is_none_or(|wait| wait <= skew), "is not valid yet (nbf)")?;

    let is_of_issuer = expected.issuer.is_none() || text("iss") == expected.issuer.as_deref();
    demand(is_of_issuer, "issuer does not match sasl.oauthbearer.expected.issuer")?;
    demand(
        is_for(claims.get("aud"), &expected.audiences),
        "audience does not match sasl.oauthbearer.expected.audience",
    )?;

    let user = text(&expected.user_claim).map(str::trim).unwrap_or_default();
    demand(!user.is_empty(), "has no user name in the claim set by sasl.oauthbearer.sub.claim.name")?;

    Ok(Identity {
        lasts: Some(Duration::from_secs_f64(left.clamp(SHORTEST, LONGEST))),
        ..Identity::user(user)
    })
}

fn is_for(audience: Option<&Value>, expected: &[String]) -> bool {
    let is_expected = |named: &Value| expected.iter().any(|it| named == it);
    match audience {
        _ if expected.is_empty() => true,
        Some(Value::Array(several)) => several.iter().any(is_expected),
        one => one.is_some_and(is_expected),
    }
}
