//! Converts the authentication of a Strimzi listener. Fails closed: if the authentication cannot be
//! converted, the listener is not converted either.

use serde_json::{Value, json};

use crate::Outcome;
use crate::field::Field;
use crate::output::put;

/// Null for a listener without authentication. The error is the reason and the next step.
pub fn convert(source: &Field<'_>, tls: bool) -> Result<Value, &'static str> {
    if !source.exists() {
        return Ok(Value::Null);
    }
    match source.at("type").text().as_deref() {
        Some("tls") if !tls => Err("authentication of type tls requires tls: true, so set that"),
        Some(kind @ ("tls" | "scram-sha-512")) => Ok(json!({"type": kind})),
        Some("oauth") => oauth(source),
        _ => {
            Err("its authentication.type is not tls, scram-sha-512 or oauth, and Java plugins cannot run in \
            Ottla. Use one of those types (docs/operations/security.md)")
        }
    }
}

fn oauth(source: &Field<'_>) -> Result<Value, &'static str> {
    let audience = source.at("clientId").text().filter(|_| source.at("checkAudience").is_true());
    let (Some(issuer), Some(jwks_url), Some(audience)) =
        (source.at("validIssuerUri").text(), source.at("jwksEndpointUri").text(), audience)
    else {
        return Err("its OAuth authentication needs validIssuerUri, jwksEndpointUri, and clientId with \
            checkAudience: true. Set them, or write the listener as docs/operations/tokens.md describes");
    };

    let mut converted =
        json!({"type": "oauth", "oauth": {"issuer": issuer, "jwksUrl": jwks_url, "audience": audience}});
    put(&mut converted, "oauth.userClaim", source.at("userNameClaim").text());

    let trusted = source.at("tlsTrustedCertificates");
    match trusted.items().as_slice() {
        [only] if only.at("certificate").text().as_deref() == Some("ca.crt") => {
            put(&mut converted, "trustSecret", only.at("secretName").required().text());
        }
        _ => trusted.report_unsupported(
            "put the certificates into one Secret under ca.crt. Otherwise public CAs are trusted",
        ),
    }

    let tuning = [
        "jwksRefreshSeconds",
        "jwksMinRefreshPauseSeconds",
        "connectTimeoutSeconds",
        "readTimeoutSeconds",
        "httpRetries",
        "httpRetryPauseMs",
        "enableMetrics",
    ];
    source.report_all_dropped(&tuning, "Ottla's defaults apply. See docs/operations/tokens.md");
    source
        .at("maxSecondsWithoutReauthentication")
        .report_unsupported("set connections.max.reauth.ms in spec.kafka.config instead");
    report_token_type(&source.at("checkAccessTokenType"));
    Ok(converted)
}

fn report_token_type(check: &Field<'_>) {
    if check.flag() != Some(false) {
        check.report(
            Outcome::Unsupported,
            "true by default, but Ottla does not check the typ claim, so it also accepts ID tokens with \
             this issuer and audience. Use an audience that only access tokens have, then set it to false",
        );
    }
}
