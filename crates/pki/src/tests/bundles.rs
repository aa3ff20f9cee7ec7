//! PEM text from users. The results are stored in Secrets and pod templates, so they must not change.

use super::released::stored;
use crate::*;

const ENCRYPTED_KEY: &str = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\
    DEK-Info: AES-128-CBC,00112233445566778899AABBCCDDEEFF\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
const PARAMETERS: &str = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
const DAMAGED: &str = "-----BEGIN CERTIFICATE-----\nnot Base64!\n-----END CERTIFICATE-----\n";
const TRUNCATED: &str = "-----BEGIN CERTIFICATE-----\nMIIB\n";

fn two_certificates() -> [String; 2] {
    ["demo-admin-ca", "demo-clients-ca"].map(|secret| stored(secret, "ca.crt"))
}

fn certificates(text: &str) -> Vec<String> {
    split_bundle(text).map(|(certificate, _)| certificate).collect()
}

fn bodies(text: &str) -> Vec<String> {
    pem::certificate_bodies(text).collect()
}

#[test]
fn white_space_and_text_around_the_certificates_change_neither_them_nor_their_fingerprints() {
    let [one, other] = two_certificates();
    let plain = format!("{one}{other}");

    for (case, text) in [
        ("CRLF", plain.replace('\n', "\r\n")),
        ("byte order marks", format!("\u{feff}{one}\u{feff}{other}")),
        ("comments", format!("# ----- first -----\n{one}\nsubject=CN = second\n{other}the end")),
        ("blank lines", plain.replace('\n', "\n\n")),
        ("indented", plain.replace('\n', "\n    ")),
        ("one line", plain.replace('\n', " ")),
        ("no line break between them", format!("{}{}", one.trim(), other.trim())),
        ("an encrypted key", format!("{one}{ENCRYPTED_KEY}{other}")),
        ("a truncated block", format!("{TRUNCATED}{plain}")),
    ] {
        assert_eq!(certificates(&text), [&*one, &*other], "{case}");
        assert_eq!(bodies(&text), bodies(&plain), "{case}");
    }
}

#[test]
fn a_certificate_keeps_its_line_length() {
    let [one, _] = two_certificates();
    let body = bodies(&one).concat();

    for width in [76, body.len()] {
        let lines = Vec::from_iter(body.as_bytes().chunks(width).map(String::from_utf8_lossy)).join("\n");
        let text = format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n");
        assert_eq!(certificates(&text), [&*text]);
        assert_eq!(bodies(&text), [&*body]);
    }
}

#[test]
fn a_damaged_block_hides_no_other_certificate_but_is_detected() {
    let [one, other] = two_certificates();
    assert!(is_bundle(&format!("# comment\n{one}{other}")));
    assert!(!is_bundle("# comment\n"));

    for block in [DAMAGED, TRUNCATED, ENCRYPTED_KEY] {
        let text = format!("{one}{block}{other}");
        assert_eq!(certificates(&text), [&*one, &*other], "{block}");
        assert!(!is_bundle(&text), "{block}");
    }
}

#[test]
fn the_first_certificate_is_read_as_it_is_stored() {
    let [one, other] = two_certificates();
    let expected = CertificateInfo::read(&one).unwrap();

    for text in
        [one.replace('\n', "\r\n"), one.replace('\n', "\n\n"), format!("# comment\n{one}{DAMAGED}{other}")]
    {
        assert_eq!(CertificateInfo::read(&text).as_ref(), Some(&expected), "{text}");
    }
}

#[test]
fn only_the_blocks_before_a_private_key_are_dropped() {
    let [certificate, _] = two_certificates();
    let key = stored("demo-admin-ca", "ca.key").replace('\n', "\r\n");

    for text in [format!("Bag Attributes\n{key}"), format!("{key}{certificate}"), certificate.clone()] {
        assert_eq!(pem::skip_to_private_key(&text), text);
    }
    for rest in [format!("{key}{certificate}"), ENCRYPTED_KEY.to_owned()] {
        assert_eq!(pem::skip_to_private_key(&format!("{PARAMETERS}# comment\n{certificate}{rest}")), rest);
    }
}
