//! SASL/PLAIN: authentication with a user name and a password (RFC 4616).

use aws_lc_rs::constant_time::verify_slices_are_equal;

use super::{Credentials, Denied, Identity, Step};

/// Validates the client's only message, which contains the authorization ID, user name and password.
pub(super) fn authenticate(message: &[u8], known: &dyn Credentials) -> Result<Step, Denied> {
    let text = String::from_utf8_lossy(message);
    let parts: Vec<_> = text.splitn(4, '\0').collect();
    let [on_behalf_of, user, password] = parts[..] else {
        let count = parts.len();
        return Err(Denied(format!("Invalid SASL/PLAIN response: expected 3 tokens, got {count}")));
    };
    if user.is_empty() {
        return Err(Denied::because("Authentication failed: username not specified"));
    }
    if password.is_empty() {
        return Err(Denied::because("Authentication failed: password not specified"));
    }

    let is_right = if known.plain_uses_scram() {
        super::scram::verify_password(user, password, known)
    } else {
        let expected = known.password(user).unwrap_or_default();
        verify_slices_are_equal(password.as_bytes(), expected.as_bytes()).is_ok()
    };
    if !is_right {
        return Err(Denied::because("Authentication failed: Invalid username or password"));
    }

    if !on_behalf_of.is_empty() && on_behalf_of != user {
        return Err(Denied::because(
            "Authentication failed: Client requested an authorization id that is different from username",
        ));
    }

    Ok(Step::Authenticated(Identity::user(user), Vec::new()))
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
    fn only_a_name_with_its_password_is_let_in() {
        let told = |message: &str| authenticate(message.as_bytes(), &Ada).map_err(|denied| denied.0);
        let ada = Step::Authenticated(Identity::user("ada"), Vec::new());
        assert_eq!(told("\0ada\0lovelace").as_ref(), Ok(&ada));
        assert_eq!(told("ada\0ada\0lovelace").as_ref(), Ok(&ada));

        for (message, expected) in [
            ("\0ada\0lovelac", "Invalid username or password"),
            ("\0bob\0lovelace", "Invalid username or password"),
            ("\0bob\0", "password not specified"),
            ("\0\0lovelace", "username not specified"),
            ("bob\0ada\0lovelace", "different from username"),
            ("ada\0lovelace", "expected 3 tokens, got 2"),
            ("\0ada\0lovelace\0x", "expected 3 tokens, got 4"),
        ] {
            let error = told(message).unwrap_err();
            assert!(error.contains(expected), "{message:?}: {error}");
        }
    }
}
