//! Splits a reset file into rows, and parses each row.

use crate::partition::TopicPartition;

/// The most characters of a field that an error shows.
const MAX_SHOWN_CHARS: usize = 40;

/// One row of a reset file.
pub struct Row {
    pub group: Option<String>,
    pub partition: TopicPartition,
    pub offset: i64,
}

/// Why a row is invalid, and how to fix it.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    #[error("the text is UTF-16 or binary: save the file as CSV in UTF-8")]
    Encoding,
    #[error("the row has semicolons or tabs: separate its fields with commas")]
    Separator,
    #[error("the row has too few fields: write [GROUP,]TOPIC,PARTITION,OFFSET, or remove the line")]
    TooFewFields,
    #[error(
        "the row has too many fields: write [GROUP,]TOPIC,PARTITION,OFFSET, and quote a group ID with commas"
    )]
    TooManyFields,
    #[error("the row is a header: remove it")]
    Header,
    #[error("the row has no group ID: write GROUP,TOPIC,PARTITION,OFFSET, or specify exactly one --group")]
    NoGroup,
    #[error("the {0} is empty: fill it in, or remove the line")]
    Empty(&'static str),
    #[error(
        "{text:?} is not a valid {field}: end the row with PARTITION,OFFSET as plain integers, such as 0,1500"
    )]
    Number { field: &'static str, text: String },
}

/// The lines that have content, with their line numbers. Spreadsheets save an empty row as `,,`, and
/// concatenated files can have a byte order mark or Ctrl-Z between their parts.
pub fn numbered_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let line_end = if text.contains('\n') { '\n' } else { '\r' };
    let is_padding = |letter: char| letter.is_whitespace() || matches!(letter, '\u{feff}' | '\u{1a}');

    let mut remaining = Some(text);
    let mut next_number = 1;
    let lines = std::iter::from_fn(move || {
        let text = remaining?.trim_start_matches(|letter| letter != line_end && is_padding(letter));
        let (line, rest) = split_line(text, line_end);
        let number = next_number;

        remaining = rest;
        next_number += 1 + line.matches(line_end).count();
        Some((number, line.trim_matches(is_padding)))
    });

    lines.filter(|(_, line)| !line.split(',').all(is_blank))
}

/// Splits off the first line, which includes any line breaks in a quoted group ID.
fn split_line(text: &str, line_end: char) -> (&str, Option<&str>) {
    let start = quoted_field_length(text).unwrap_or(0);
    let end = text.get(start..).and_then(|rest| rest.find(line_end));

    match end.and_then(|end| text.split_at_checked(start + end)) {
        Some((line, rest)) => (line, rest.strip_prefix(line_end)),
        None => (text, None),
    }
}

/// The length of the first field, if it is in quotes and another field follows.
fn quoted_field_length(text: &str) -> Option<usize> {
    let mut rest = text.strip_prefix('"')?;
    loop {
        rest = rest.split_once('"')?.1;
        match rest.strip_prefix('"') {
            Some(after_escaped_quote) => rest = after_escaped_quote,
            None => return rest.starts_with(',').then(|| text.len() - rest.len()),
        }
    }
}

impl Row {
    /// Parses a line, and ignores empty fields after the offset.
    pub fn parse(line: &str) -> Result<Self, RowError> {
        let mut filled = line;
        while let Some((rest, _)) = filled.rsplit_once(',').filter(|(_, last)| is_blank(last)) {
            filled = rest;
        }

        // In `t,0,` and `g,t,0,` the empty field is the offset itself.
        let lacks_offset = filled.len() < line.len() && filled.split(',').count() <= 3;
        Self::parse_fields(filled).map_err(|error| match error {
            _ if line.contains('\0') => RowError::Encoding,
            RowError::TooFewFields if line.contains([';', '\t']) => RowError::Separator,
            RowError::TooFewFields | RowError::Number { field: "partition", .. } if lacks_offset => {
                RowError::Empty("offset")
            }
            other => other,
        })
    }

    /// Parses from the right, because only the group ID can contain a comma.
    fn parse_fields(line: &str) -> Result<Self, RowError> {
        let mut fields = line.rsplitn(4, ',').map(unquote);
        let offset = fields.next().ok_or(RowError::TooFewFields)?;
        let partition = fields.next().ok_or(RowError::TooFewFields)?;
        let topic = fields.next().ok_or(RowError::TooFewFields)?;
        if partition.eq_ignore_ascii_case("partition") {
            return Err(RowError::Header);
        }

        let offset = parse_number("offset", &offset)?;
        let partition = TopicPartition::new(&topic.into(), parse_number("partition", &partition)?);
        Ok(Self { group: fields.next(), partition, offset })
    }
}

fn parse_number<T: std::str::FromStr>(field: &'static str, text: &str) -> Result<T, RowError> {
    if text.is_empty() {
        return Err(RowError::Empty(field));
    }

    text.parse().map_err(|_| RowError::Number { field, text: text.chars().take(MAX_SHOWN_CHARS).collect() })
}

fn is_blank(field: &str) -> bool {
    matches!(field.trim(), "" | "\"\"")
}

fn unquote(field: &str) -> String {
    let inner = field.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| field.trim().to_owned(), |inner| inner.replace("\"\"", "\""))
}
