//! Parses an input line into a record: `HEADERS<tab>KEY<tab>VALUE`. Reader properties enable headers and key.

use anyhow::{bail, ensure};
use bytes::Bytes;
use ottla_wire::Str;
use regex::Regex;

use crate::properties::Properties;

/// The parts of a line.
#[derive(Debug, PartialEq, Eq)]
pub struct Line<'a> {
    pub key: Option<&'a str>,
    pub value: Option<&'a str>,
    pub headers: Vec<(Str, Option<Bytes>)>,
}

/// Parses lines according to the reader properties.
pub struct LineParser {
    /// The delimiters after the key and the headers. `None` if lines do not have that part.
    key_separator: Option<String>,
    headers_delimiter: Option<String>,
    headers_separator: Regex,
    header_key_separator: String,
    null: Option<String>,
    is_lenient: bool,
}

impl LineParser {
    pub fn new(properties: &Properties) -> anyhow::Result<Self> {
        let is_on = |key| properties.text(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let separators = [
            ("key.separator", "\t"),
            ("headers.delimiter", "\t"),
            ("headers.separator", ","),
            ("headers.key.separator", ":"),
        ];
        let separators @ [key_end, headers_end, header_separator, pair_separator] =
            separators.map(|(key, default)| properties.raw(key).unwrap_or(default));
        let null = properties.raw("null.marker");

        ensure!(
            headers_end != header_separator
                && headers_end != pair_separator
                && header_separator != pair_separator,
            "headers.delimiter, headers.separator and headers.key.separator must differ"
        );
        ensure!(
            null.is_none_or(|null| !separators.contains(&null)),
            "null.marker must differ from the separators"
        );

        Ok(Self {
            key_separator: is_on("parse.key").then(|| key_end.to_owned()),
            headers_delimiter: is_on("parse.headers").then(|| headers_end.to_owned()),
            headers_separator: Regex::new(header_separator)?,
            header_key_separator: pair_separator.to_owned(),
            null: null.map(str::to_owned),
            is_lenient: is_on("ignore.error"),
        })
    }

    pub fn parse<'a>(&self, line: &'a str) -> anyhow::Result<Line<'a>> {
        let (headers, rest) = self.split(line, self.headers_delimiter.as_deref(), "headers.delimiter")?;
        let (key, value) = self.split(rest, self.key_separator.as_deref(), "key.separator")?;
        let pairs = headers.into_iter().flat_map(|headers| self.headers_separator.split(headers));
        Ok(Line {
            key,
            value: self.unless_null(value),
            headers: pairs.map(|pair| self.header(pair)).collect::<Result<_, _>>()?,
        })
    }

    fn split<'a>(
        &self,
        text: &'a str,
        separator: Option<&str>,
        name: &str,
    ) -> anyhow::Result<(Option<&'a str>, &'a str)> {
        match separator.map(|separator| (separator, text.split_once(separator))) {
            Some((_, Some((first, rest)))) => Ok((self.unless_null(first), rest)),
            Some((separator, None)) if !self.is_lenient => bail!("missing {name} {separator:?}"),
            _ => Ok((None, text)),
        }
    }

    fn header(&self, pair: &str) -> anyhow::Result<(Str, Option<Bytes>)> {
        let Some((name, value)) = pair.split_once(&self.header_key_separator) else {
            ensure!(
                self.is_lenient,
                "a header is missing the headers.key.separator {:?}",
                self.header_key_separator
            );
            return Ok((pair.into(), None));
        };

        ensure!(self.unless_null(name).is_some(), "a header key must not equal null.marker");
        Ok((name.into(), self.unless_null(value).map(|value| Bytes::copy_from_slice(value.as_bytes()))))
    }

    fn unless_null<'a>(&self, text: &'a str) -> Option<&'a str> {
        Some(text).filter(|text| self.null.as_deref() != Some(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_key_and_value_may_each_be_null() {
        let pairs = ["parse.key=true", "parse.headers=true", "null.marker=-"].map(str::to_owned);
        let parser = LineParser::new(&Properties::default().with(&pairs)).unwrap();
        let headers = vec![("a".into(), Some("1:2".into())), ("b".into(), None)];

        assert_eq!(
            parser.parse("a:1:2,b:-\tk\tv\tw").unwrap(),
            Line { key: Some("k"), value: Some("v\tw"), headers }
        );
        assert_eq!(parser.parse("-\t-\t-").unwrap(), Line { key: None, value: None, headers: Vec::new() });
        assert!(parser.parse("a:1\tv").unwrap_err().to_string().contains("key.separator"));
    }
}
