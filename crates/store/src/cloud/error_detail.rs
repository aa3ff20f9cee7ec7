//! Extracts the server's explanation from an error response, as one short line without credentials.

use hyper::{HeaderMap, Uri};
use serde_json::Value;

const MAX_CHARACTERS: usize = 500;
/// Keys, signatures and tokens are at least this long.
const MIN_TOKEN_BYTES: usize = 40;
const XML_ENTITIES: [(&str, &str); 7] = [
    ("&quot;", "\""),
    ("&#34;", "\""),
    ("&apos;", "'"),
    ("&#39;", "'"),
    ("&lt;", "<"),
    ("&gt;", ">"),
    ("&amp;", "&"),
];

/// The credentials of a request, which its response may repeat.
#[derive(Default)]
pub(super) struct SentSecrets(Vec<String>);

impl SentSecrets {
    pub(super) fn of(uri: &Uri, headers: &HeaderMap) -> Self {
        let in_headers = ["authorization", "x-amz-security-token"]
            .into_iter()
            .filter_map(|name| headers.get(name)?.to_str().ok()?.rsplit(' ').next());
        let in_query =
            uri.query().unwrap_or_default().split('&').filter_map(|pair| {
                pair.strip_prefix("sig=").or_else(|| pair.strip_prefix("WebIdentityToken="))
            });
        Self(in_headers.chain(in_query).filter(|secret| !secret.is_empty()).map(str::to_owned).collect())
    }

    /// A credential can come back in another encoding, so this also hides whatever looks like one.
    fn hide<'a>(&self, word: &'a str) -> &'a str {
        let is_token = word.len() >= MIN_TOKEN_BYTES
            && word.contains(char::is_uppercase)
            && !word.trim_start_matches(['"', '\'']).starts_with("arn:");
        if is_token || self.0.iter().any(|secret| word.contains(secret.as_str())) { "[hidden]" } else { word }
    }
}

pub(super) fn server_message(body: &str, secrets: &SentSecrets) -> Option<String> {
    let message = extract(body.trim())?;
    // Azure appends a request ID and the time, which would change a status with every attempt.
    let line = message.trim().lines().next()?.split(" Trace ID:").next()?;

    let words: Vec<_> = line.split_whitespace().map(|word| secrets.hide(word)).collect();
    Some(words.join(" ").chars().filter(|c| !c.is_control()).take(MAX_CHARACTERS).collect())
}

pub(super) fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Other fields of a document are left out, because they can hold the whole signed request.
fn extract(body: &str) -> Option<String> {
    if body.starts_with('{') {
        let json: Value = serde_json::from_str(body).ok()?;
        let fields = ["/error_description", "/error/message", "/message"];
        return fields.into_iter().find_map(|field| json.pointer(field)?.as_str()).map(str::to_owned);
    }
    if !body.contains('<') {
        return Some(body.to_owned());
    }

    // GCS names a missing permission in `Details`. A reverse proxy sends HTML.
    let elements = ["Message", "Details", "title"].into_iter();
    let texts: Vec<_> =
        elements.filter_map(|name| between(body, &format!("<{name}>"), &format!("</{name}>"))).collect();
    Some(XML_ENTITIES.into_iter().fold(texts.join(" "), |text, (entity, plain)| text.replace(entity, plain)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The text before and after the message in each format.
    const FORMATS: [(&str, &str); 4] =
        [("", ""), ("<Message>", "</Message>"), ("<title>", "</title>"), (r#"{"message":""#, r#""}"#)];

    fn quote(body: &str) -> Option<String> {
        server_message(body, &SentSecrets::default())
    }

    #[test]
    fn each_format_yields_its_message() {
        for (body, expected) in [
            ("<Error><Message>a &quot;b&quot;</Message><Token-0>c</Token-0></Error>", Some("a \"b\"")),
            (
                "<Error><Message>Denied.</Message><Details>No role.</Details></Error>",
                Some("Denied. No role."),
            ),
            ("\u{feff}<Error><Message>Immutable.\nRequestId:1</Message></Error>", Some("Immutable.")),
            (r#"{"error_description":"AADSTS1: No match. Trace ID: 1"}"#, Some("AADSTS1: No match.")),
            ("<html><title>Too Large</title></html>", Some("Too Large")),
            ("no\u{7} healthy\tupstream\n", Some("no healthy upstream")),
            ("<Error><Message>cut off", None),
            ("{", None),
            ("", None),
        ] {
            assert_eq!(quote(body).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn a_server_message_is_truncated_and_redacts_tokens_but_not_role_arns() {
        assert_eq!(quote(&"é ".repeat(9999)).unwrap().chars().count(), MAX_CHARACTERS);
        assert_eq!(quote(&format!("bad {}", "eyJ0".repeat(10))).unwrap(), "bad [hidden]");

        let role = "arn:aws:sts::123456789012:assumed-role/KafkaBrokers/ottla";
        assert_eq!(quote(role).unwrap(), role);
    }

    proptest! {
        #[test]
        fn any_body_yields_at_most_one_short_line(
            text in "(?s)(.{0,9}|[a-z ]{0,200}|</?(Message|Details)>|&(amp|lt);| Trace ID:){0,20}",
        ) {
            for (start, end) in FORMATS {
                let line = quote(&[start, text.as_str(), end].concat()).unwrap_or_default();
                prop_assert!(line.chars().count() <= MAX_CHARACTERS);
                prop_assert!(!line.contains(char::is_control));
            }
        }

        #[test]
        fn a_sent_secret_is_never_quoted(
            secret in "[a-zA-Z0-9/+=]{16,60}",
            before in "[ -~]{0,20}",
            after in "[ -~]{0,20}",
        ) {
            let uri: Uri = format!("/key?sig={secret}").parse().unwrap();
            let secrets = SentSecrets::of(&uri, &HeaderMap::new());
            for (start, end) in FORMATS {
                let body = format!("{start}{before}{secret}{after}{end}");
                let line = server_message(&body, &secrets).unwrap_or_default();
                prop_assert!(!line.contains(secret.as_str()));
            }
        }
    }
}
