//! Java-compatible formatting and parsing of numbers, times and regular expressions.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};
use ottla_config::JavaRegex;

use crate::arguments::UsageError;

/// The current time in milliseconds since the Unix epoch.
pub fn now() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Converts `LeaderId` to the JSON field name `leaderId`.
pub fn field_name(name: &str) -> String {
    let mut letters = name.chars();
    letters.next().into_iter().flat_map(char::to_lowercase).chain(letters).collect()
}

/// Formats a number like `Double.toString`: `1024.0`, `1.0E7`.
pub fn double(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) || !value.is_finite() {
        return format!("{value:?}").replace("inf", "Infinity");
    }

    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

/// Formats a time in the local time zone with a `SimpleDateFormat` pattern.
pub fn date(millis: i64, pattern: &str) -> String {
    let time = Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX).to_zoned(TimeZone::system());
    time.strftime(&strftime(pattern)).to_string()
}

fn strftime(pattern: &str) -> String {
    let field = |run: &[char]| match (run.first(), run.len()) {
        (Some('y'), 2) => "%y".to_owned(),
        (Some('M'), 3..) => "%b".to_owned(),
        (Some(letter), _) if let Some(index) = "yMdHhmsaEZz".find(*letter) => {
            format!("%{}", "YmdHIMSpazZ".get(index..=index).unwrap_or_default())
        }
        (Some('S'), _) => "%3f".to_owned(),
        (Some('X'), _) => "%:z".to_owned(),
        _ => String::from_iter(run).replace('%', "%%"),
    };

    let part = |(index, part): (usize, &str)| match index % 2 {
        0 => part.chars().collect::<Vec<_>>().chunk_by(char::eq).map(field).collect(),
        _ => part.replace('%', "%%"),
    };
    pattern.split('\'').enumerate().map(part).collect()
}

/// Parses `2026-01-31T12:00:00.000`, which is UTC unless an offset follows.
pub fn instant(text: &str) -> Result<i64, UsageError> {
    let in_utc = |_| text.parse::<DateTime>().and_then(|time| TimeZone::UTC.to_timestamp(time));
    let time = text.parse::<Timestamp>().or_else(in_utc);
    time.map(Timestamp::as_millisecond)
        .map_err(|_| UsageError(format!("{text} is not a valid time, such as 2026-01-31T12:00:00.000")))
}

/// Parses a duration such as `P1DT2H`, and subtracts it from the current time.
pub fn ago(text: &str) -> Result<i64, UsageError> {
    let duration =
        text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let time = duration.and_then(|duration: SignedDuration| Timestamp::now().checked_sub(duration));
    time.map(Timestamp::as_millisecond)
        .map_err(|_| UsageError(format!("{text} is not a valid duration, such as P1DT2H30M")))
}

/// Compiles a pattern that must match a whole name.
pub fn pattern(text: &str) -> Result<JavaRegex, UsageError> {
    JavaRegex::new(text).map_err(|error| UsageError(error.to_string()))
}

/// Compiles a topic pattern, in which a comma means "or".
pub fn topic_pattern(text: &str) -> Result<JavaRegex, UsageError> {
    pattern(text.replace(',', "|").replace(' ', "").trim_matches(['"', '\'']))
}

/// Removes the separators after the last item of a list, which `String.split` ignores. A list of only
/// separators is kept, so that it is not mistaken for an absent option.
pub fn trim_list(text: &str, separator: char) -> &str {
    match text.trim_end_matches(separator) {
        "" => text,
        items => items,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_doubles_like_java() {
        let written = [0.0, 1024.0, 0.5, 1e7, 10_485_760.0, 0.0001].map(double);
        assert_eq!(written, ["0.0", "1024.0", "0.5", "1.0E7", "1.048576E7", "1.0E-4"]);
    }

    #[test]
    fn date_patterns_preserve_quoted_text() {
        assert_eq!(strftime("yyyy-MM-dd'Td%'HH:mm:ss:SSS"), "%Y-%m-%dTd%%%H:%M:%S:%3f");
    }

    #[test]
    fn a_time_without_an_offset_is_utc() {
        assert_eq!(instant("1970-01-01T00:00:01.500").unwrap(), 1500);
        assert_eq!(instant("1970-01-01T01:00:01.500+01:00").unwrap(), 1500);
        assert!(instant("yesterday").is_err() && ago("P1M").is_err());
        assert!((now() - ago("P1DT1S").unwrap() - 86_401_000).abs() < 60_000);
    }

    #[test]
    fn a_pattern_matches_whole_names() {
        let topics = topic_pattern("'a.*, b'").unwrap();
        assert!(topics.is_match("abc") && topics.is_match("b") && !topics.is_match("bc"));
        assert!(pattern("a)|(b").is_err());
    }
}
