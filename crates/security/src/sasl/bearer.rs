//! The messages of OAUTHBEARER (RFC 7628).

use ottla_config::Secret;

use super::Bearer;
use super::scram::unescaped;

/// The response to an invalid token. The reason appears only in the node's log.
pub(super) const INVALID: &str = r#"{"status":"invalid_token"}"#;

/// Parses `n,[a=NAME],^Aauth=Bearer TOKEN^A[KEY=VALUE^A]^A`.
pub(super) fn read(message: &[u8]) -> Option<Bearer> {
    let (header, pairs) = std::str::from_utf8(message).ok()?.strip_prefix("n,")?.split_once(",\x01")?;
    let authorization_id =
        if header.is_empty() { None } else { Some(unescaped(header.strip_prefix("a=")?)?) };
    let auth = pairs.strip_suffix("\x01\x01")?.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?;
    let (scheme, token) = auth.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| Bearer { token: Secret(token.trim().to_owned()), authorization_id })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_found_among_other_pairs() {
        let bearer =
            read(b"n,a=user@example.com,\x01host=server.example.com\x01auth=Bearer vF9d==\x01\x01").unwrap();
        assert_eq!(
            (&*bearer.token.0, bearer.authorization_id.as_deref()),
            ("vF9d==", Some("user@example.com"))
        );

        for invalid in [
            "",
            "\x01",
            "n,,\x01auth=Basic a\x01\x01",
            "n,,\x01auth=Bearer a",
            "y,,\x01auth=Bearer a\x01\x01",
        ] {
            assert_eq!(read(invalid.as_bytes()), None, "{invalid:?}");
        }
    }
}
