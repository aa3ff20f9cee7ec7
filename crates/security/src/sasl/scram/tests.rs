//! The example exchange of RFC 7677, and clients with wrong credentials.

use std::num::NonZeroU32;

use proptest::prelude::*;

use super::*;

/// Every listed user has the password `pencil`.
struct Users(&'static [&'static str]);

fn salted(mechanism: Mechanism, salt: &[u8], password: &str) -> Vec<u8> {
    hash(mechanism).salted_password(password, salt, NonZeroU32::new(4096).unwrap())
}

impl Credentials for Users {
    fn password(&self, _: &str) -> Option<&str> {
        None
    }

    fn scram(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential> {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let salted = salted(mechanism, &salt, "pencil");
        self.0.contains(&user).then(|| ScramCredential::from_salted_password(mechanism, &salted, salt, 4096))
    }
}

#[test]
fn matches_the_rfc_7677_example() {
    let mechanism = Mechanism::ScramSha256;
    let first = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    let random = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let (first_round, challenge) = FirstRound::new(mechanism, first, random, &Users(&["user"])).unwrap();
    assert_eq!(
        challenge,
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    );

    let last = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    let proof = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_vec();
    assert_eq!(
        first_round.finish(mechanism, last),
        Some(SaslStep::Authenticated(Identity::user("user"), proof))
    );

    let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    for invalid in [
        last.replace("p=d", "p=e"),
        last.replace("c=biws", "c=eSws"),
        // CVE-2024-56128: a proof for another exchange.
        last.replace(nonce, "r=rOprNGfwEbeRWgbNEkqO"),
        last.replace("p=", "q="),
        "c=biws,p=".to_owned(),
        String::new(),
    ] {
        assert_eq!(first_round.finish(mechanism, &invalid), None, "{invalid}");
    }
}

/// Builds the client-final message for `password`.
fn client_final(mechanism: Mechanism, first: &str, challenge: &str, password: &str) -> String {
    let nonce = challenge.split(',').next().unwrap();
    let signed = format!("c=biws,{nonce}");
    let messages = format!("{},{challenge},{signed}", &first[3..]);
    with_proof(mechanism, challenge, &signed, &messages, password)
}

/// Builds a client-final message whose proof covers `messages`.
fn with_proof(mechanism: Mechanism, challenge: &str, signed: &str, messages: &str, password: &str) -> String {
    let salt = BASE64.decode(&challenge.split(',').nth(1).unwrap()[2..]).unwrap();
    let salted = salted(mechanism, &salt, password);
    let hash = hash(mechanism);
    let client_key = hash.client_key(&salted);
    let signature = hash.sign(&hash.stored_key(&client_key), messages.as_bytes());
    let proof: Vec<_> = client_key.iter().zip(&signature).map(|(key, sign)| key ^ sign).collect();
    format!("{signed},p={}", BASE64.encode(proof))
}

/// librdkafka before 2.7.
#[test]
fn accepts_a_duplicated_client_nonce() {
    let mechanism = Mechanism::ScramSha256;
    let first = "n,,n=ada,r=abc";
    let (first_round, challenge) = FirstRound::new(mechanism, first, "xyz", &Users(&["ada"])).unwrap();

    let response = client_final(mechanism, first, &challenge.replace("r=abcxyz", "r=abcabcxyz"), "pencil");
    assert_eq!(first_round.finish(mechanism, &response), None, "the proof must cover the original challenge");

    let signed = "c=biws,r=abcabcxyz";
    let messages = format!("{},{challenge},{signed}", &first[3..]);
    assert!(
        first_round
            .finish(mechanism, &with_proof(mechanism, &challenge, signed, &messages, "pencil"))
            .is_some()
    );
}

#[test]
fn the_final_message_may_omit_the_authorization_id_but_not_change_it() {
    let mechanism = Mechanism::ScramSha256;
    let users = Users(&["ada", "bob"]);
    let (first_round, challenge) = FirstRound::new(mechanism, "n,a=ada,n=ada,r=abc", "xyz", &users).unwrap();
    let is_accepted = |header: &str| {
        let signed = format!("c={},r=abcxyz", BASE64.encode(header));
        let messages = format!("n=ada,r=abc,{challenge},{signed}");
        first_round
            .finish(mechanism, &with_proof(mechanism, &challenge, &signed, &messages, "pencil"))
            .is_some()
    };

    assert_eq!(["n,a=ada,", "n,,", "n,a=bob,", "y,,"].map(is_accepted), [true, true, false, false]);
    assert!(FirstRound::new(mechanism, "n,a=bob,n=ada,r=abc", "xyz", &users).is_err());
}

fn authenticate(mechanism: Mechanism, first: &str, password: &str) -> Result<SaslStep, AuthenticationError> {
    let users = Users(&["ada", "a,b=c"]);
    let mut scram = Scram::new(mechanism);
    let SaslStep::Challenge(challenge) = scram.evaluate(first.as_bytes(), &users)? else {
        panic!("no challenge")
    };
    let challenge = String::from_utf8(challenge).unwrap();
    scram.evaluate(client_final(mechanism, first, &challenge, password).as_bytes(), &users)
}

#[test]
fn both_mechanisms_accept_only_the_correct_password() {
    for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
        for (name, user) in [("ada", "ada"), ("a=2Cb=3Dc", "a,b=c")] {
            let first = format!("n,,n={name},r=abc");
            let authenticated = authenticate(mechanism, &first, "pencil");
            assert!(
                matches!(authenticated, Ok(SaslStep::Authenticated(identity, _)) if *identity.principal.name == *user)
            );
        }

        let denied = Err(AuthenticationError::invalid(mechanism));
        assert_eq!(authenticate(mechanism, "n,,n=ada,r=abc", "pen"), denied);
        assert_eq!(authenticate(mechanism, "n,,n=bob,r=abc", "pencil"), denied, "no such user");
        for wrong in ["y,,n=ada,r=abc", "n,,n=ada", "n,,n=ada,r=", "n,,n=a=b,r=abc", "n,,n=,r=abc", "n,", ""]
        {
            assert_eq!(authenticate(mechanism, wrong, "pencil"), denied, "{wrong}");
        }
    }
}

#[test]
fn an_unknown_user_gets_a_stable_salt() {
    let challenge = |user: &str| {
        let first = format!("n,,n={user},r=abc");
        FirstRound::new(Mechanism::ScramSha256, &first, "x", &Users(&[])).unwrap().1
    };

    assert_eq!(challenge("bob"), challenge("bob"));
    assert_ne!(challenge("bob"), challenge("carl"));

    let salt = ScramCredential::for_unknown_user(Mechanism::ScramSha256, "bob").salt;
    assert!(salt.iter().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase()), "like a real one");
}

proptest! {
    #[test]
    fn arbitrary_messages_never_authenticate(
        first in "n,,n=ada,r=[a-z]{1,3}|[ -~]{0,20}",
        second in "c=biws,r=[a-z]{1,3},p=[A-Za-z0-9+/]{0,44}=?|[ -~]{0,20}",
    ) {
        let (users, mut scram) = (Users(&["ada"]), Scram::new(Mechanism::ScramSha256));
        if scram.evaluate(first.as_bytes(), &users).is_ok() {
            prop_assert!(scram.evaluate(second.as_bytes(), &users).is_err());
        }
    }
}
