//! SASL/PLAIN: authentication with a user name and a password (RFC 4616).

use aws_lc_rs::constant_time::verify_slices_are_equal;

use super::{AuthenticationError, Credentials, Identity, SaslStep};

/// Validates the client's only message, which contains the authorization ID, user name and password.
pub(super) fn authenticate(
    message: &[u8],
    credentials: &dyn Credentials,
) -> Result<SaslStep, AuthenticationError> {
    let text = String::from_utf8_lossy(message);
    let parts: Vec<_> = text.splitn(4, '\0').collect();
    let [authorization_id, user, password] = parts[..] else {
        let count = parts.len();
        return Err(AuthenticationError(format!(
            "Invalid SASL/PLAIN response: expected 3 tokens, got {count}"
        )));
    };
    if user.is_empty() {
        return Err(AuthenticationError::new("Authentication failed: username not specified"));
    }
    if password.is_empty() {
        return Err(AuthenticationError::new("Authentication failed: password not specified"));
    }

    let password_matches = if credentials.plain_uses_scram() {
        super::scram::verify_password(user, password, credentials)
    } else {
        let expected = credentials.password(user).unwrap_or_default();
        verify_slices_are_equal(password.as_bytes(), expected.as_bytes()).is_ok()
    };
    if !password_matches {
        return Err(AuthenticationError::new("Authentication failed: Invalid username or password"));
    }

    if !authorization_id.is_empty() && authorization_id != user {
        return Err(AuthenticationError::new(
            "Authentication failed: Client requested an authorization id that is different from username",
        ));
    }

    Ok(SaslStep::Authenticated(Identity::user(user), Vec::new()))
}

#[cfg(test)]
mod tests {
    use ottla_config::Mechanism;

    use super::*;
    use crate::sasl::ScramCredential;

    struct Ada;

    impl Credentials for Ada {
        fn password(&self, user: &str) -> Option<&str> {
            (user == "ada").then_some("lovelace")
        }

        fn scram(&self, _: Mechanism, _: &str) -> Option<ScramCredential> {
            None
        }
    }

    #[test]
    fn accepts_only_a_valid_user_name_and_password() {
        let login = |message: &str| authenticate(message.as_bytes(), &Ada).map_err(|denied| denied.0);
        let ada = SaslStep::Authenticated(Identity::user("ada"), Vec::new());
        assert_eq!(login("\0ada\0lovelace").as_ref(), Ok(&ada));
        assert_eq!(login("ada\0ada\0lovelace").as_ref(), Ok(&ada));

        for (message, expected) in [
            ("\0ada\0lovelac", "Invalid username or password"),
            ("\0bob\0lovelace", "Invalid username or password"),
            ("\0bob\0", "password not specified"),
            ("\0\0lovelace", "username not specified"),
            ("bob\0ada\0lovelace", "different from username"),
            ("ada\0lovelace", "expected 3 tokens, got 2"),
            ("\0ada\0lovelace\0x", "expected 3 tokens, got 4"),
        ] {
            let error = login(message).unwrap_err();
            assert!(error.contains(expected), "{message:?}: {error}");
        }
    }
}
