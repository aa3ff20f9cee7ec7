//! The parser.
//!
//! Lines end with LF, CR or CRLF. `#` and `!` start a comment line. An odd number of trailing backslashes
//! continues a line, dropping the next line's leading whitespace. The key ends at the first unescaped `=`,
//! `:` or whitespace. `\t`, `\n`, `\r`, `\f` and `\uXXXX` are escapes.
//!
//! Text is read as UTF-8, or as UTF-16 after its byte order mark. A line that is not valid UTF-8 is read as
//! Latin-1, as in Java, so that comments in any encoding are harmless. The file is limited to
//! [`MAX_FILE_BYTES`], and the output to twice its size.

use std::borrow::Cow;

use thiserror::Error;

/// Largest file that is read, in bytes.
pub const MAX_FILE_BYTES: usize = 4 * 1024 * 1024;

/// One `key = value` with the line (from 1) on which it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Property {
    /// Unescaped key, never empty.
    pub key: String,
    /// Unescaped value; trailing blanks are kept, as in Java.
    pub value: String,
    /// Line number, from 1.
    pub line: usize,
}

/// A parse error in a properties file.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PropertiesError {
    /// The file is longer than [`MAX_FILE_BYTES`].
    #[error("the file has {0} bytes, more than the limit of {MAX_FILE_BYTES}")]
    TooLong(usize),
    /// A `\u` without four hexadecimal digits, or half of a surrogate pair.
    #[error("line {0}: \\u must be followed by four hexadecimal digits of a character")]
    BadEscape(usize),
    /// `= value` without a key.
    #[error("line {0}: no key before the separator")]
    NoKey(usize),
    /// The key has a NUL byte, as in UTF-16 without a byte order mark. The property would be ignored.
    #[error("line {0}: the key contains a NUL byte; save the whole file as UTF-8")]
    NulByte(usize),
}

/// All properties in the order of the file, duplicates included: the last one wins.
///
/// # Errors
/// When the input is too long, or a line has a malformed `\u` escape or no valid key.
pub fn parse(input: &[u8]) -> Result<Vec<Property>, PropertiesError> {
    if input.len() > MAX_FILE_BYTES {
        return Err(PropertiesError::TooLong(input.len()));
    }

    let text = decoded(input);
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    logical_lines(text).into_iter().map(|(line, text)| property(line, &text)).collect()
}

/// Decodes the text as UTF-16 if it has that byte order mark. Otherwise it is UTF-8, and lines that are not
/// valid UTF-8 are Latin-1.
pub fn decoded(input: &[u8]) -> Cow<'_, str> {
    match input {
        [0xff, 0xfe, rest @ ..] => return String::from_utf16le_lossy(rest).into(),
        [0xfe, 0xff, rest @ ..] => return String::from_utf16be_lossy(rest).into(),
        _ => {}
    }
    if let Ok(text) = std::str::from_utf8(input) {
        return Cow::Borrowed(text);
    }

    let mut text = String::with_capacity(input.len());
    for line in input.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        match std::str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) => text.extend(line.iter().map(|byte| char::from(*byte))),
        }
    }
    Cow::Owned(text)
}

/// Joins continued lines, and skips blank and comment lines.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    let mut partial_line: Option<(usize, String)> = None;
    for (number, line) in natural_lines(text) {
        let line = line.trim_start_matches(is_blank);
        if partial_line.is_none() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }

        let (start, mut joined_text) = partial_line.take().unwrap_or((number, String::new()));
        let continued = ends_with_odd_backslash(line);
        joined_text.push_str(if continued { line.get(..line.len() - 1).unwrap_or_default() } else { line });
        if continued {
            partial_line = Some((start, joined_text));
        } else {
            lines.push((start, joined_text));
        }
    }

    lines.extend(partial_line.filter(|(_, joined_text)| !joined_text.is_empty()));
    lines
}

/// Lines with their numbers; LF, CR and CRLF end a line.
fn natural_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let current = rest?;
        let Some(end) = current.find(['\n', '\r']) else {
            rest = None;
            return Some(current);
        };
        let (line, tail) = current.split_at(end);
        rest = tail.strip_prefix("\r\n").or_else(|| tail.strip_prefix(['\n', '\r']));
        Some(line)
    })
    .enumerate()
    .map(|(index, line)| (index + 1, line))
}

fn property(line: usize, text: &str) -> Result<Property, PropertiesError> {
    let end = key_end(text);
    let (raw_key, rest) = text.split_at(end);
    if raw_key.is_empty() {
        return Err(PropertiesError::NoKey(line));
    }
    if raw_key.contains('\0') {
        return Err(PropertiesError::NulByte(line));
    }

    let rest = rest.trim_start_matches(is_blank);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(is_blank);
    Ok(Property { key: unescape(line, raw_key)?, value: unescape(line, rest)?, line })
}

/// The index of the first unescaped separator.
fn key_end(text: &str) -> usize {
    let mut escaped = false;
    for (index, c) in text.char_indices() {
        if !escaped && (is_blank(c) || c == '=' || c == ':') {
            return index;
        }
        escaped = !escaped && c == '\\';
    }
    text.len()
}

fn unescape(line: usize, text: &str) -> Result<String, PropertiesError> {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('u') => out.push(unicode(line, &mut chars)?),
            Some('t') => out.push('\t'),
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('f') => out.push('\u{c}'),
            Some(other) => out.push(other),
            None => {}
        }
    }
    Ok(out)
}

/// The character after `\u`, which may be a pair of surrogates.
fn unicode(line: usize, chars: &mut std::str::Chars<'_>) -> Result<char, PropertiesError> {
    let bad = PropertiesError::BadEscape(line);
    let first = hex4(chars).ok_or(bad.clone())?;
    if let Some(c) = char::from_u32(first) {
        return Ok(c);
    }

    if !(0xd800..0xdc00).contains(&first) || chars.next() != Some('\\') || chars.next() != Some('u') {
        return Err(bad);
    }
    let second = hex4(chars).filter(|unit| (0xdc00..0xe000).contains(unit)).ok_or(bad.clone())?;
    char::from_u32(0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00)).ok_or(bad)
}

fn hex4(chars: &mut std::str::Chars<'_>) -> Option<u32> {
    (0..4).try_fold(0, |value, _| Some(value * 16 + chars.next()?.to_digit(16)?))
}

fn ends_with_odd_backslash(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        parse(text.as_bytes()).unwrap().into_iter().map(|p| (p.key, p.value)).collect()
    }

    fn parse_single(text: &str) -> (String, String) {
        let all = pairs(text);
        assert_eq!(all.len(), 1, "{all:?}");
        all[0].clone()
    }

    fn pair(key: &str, value: &str) -> (String, String) {
        (key.into(), value.into())
    }

    #[test]
    fn separators_are_equals_colon_and_blank() {
        for text in ["a=b", "a:b", "a b", "a = b", "  a\t:\tb", "a   b", "a =b"] {
            assert_eq!(parse_single(text), pair("a", "b"), "{text:?}");
        }
        assert_eq!(parse_single("listeners=PLAINTEXT://:9092"), pair("listeners", "PLAINTEXT://:9092"));
        assert_eq!(parse_single("a==b"), pair("a", "=b"));
        assert_eq!(parse_single("a"), pair("a", ""));
        assert_eq!(parse_single(r"a\=b\ c=d"), pair("a=b c", "d"));
    }

    #[test]
    fn line_numbers_account_for_comments_blank_lines_and_all_line_endings() {
        let properties = parse(b"# c\r\n! d\n\n  # e\ra=1\r\nb=2 # not a comment\n").unwrap();
        let lines: Vec<_> = properties.iter().map(|p| (p.key.as_str(), p.value.as_str(), p.line)).collect();
        assert_eq!(lines, [("a", "1", 5), ("b", "2 # not a comment", 6)]);
    }

    #[test]
    fn continuations_join_lines_without_leading_blanks() {
        let properties = parse(b"a=1,\\\n   2,\\\r\n # 3\nb=x\\\\\nc=\\\n").unwrap();
        let lines: Vec<_> = properties.iter().map(|p| (p.key.as_str(), p.value.as_str(), p.line)).collect();
        assert_eq!(lines, [("a", "1,2,# 3", 1), ("b", "x\\", 4), ("c", "", 5)]);
    }

    #[test]
    fn decodes_escapes_and_reports_the_line_of_invalid_ones() {
        assert_eq!(parse_single(r"a=\u00e4\t\n\q\\"), pair("a", "ä\t\nq\\"));
        assert_eq!(parse_single(r"a=\ud83d\ude00"), pair("a", "😀"));
        for bad in [r"\u12", r"\u12x4", r"\ud83d", r"\ud83d\u0041", r"\udc00"] {
            assert_eq!(
                parse(format!("ok=1\na={bad}").as_bytes()),
                Err(PropertiesError::BadEscape(2)),
                "{bad}"
            );
        }
        assert_eq!(parse(b"\n=1"), Err(PropertiesError::NoKey(2)));
    }

    #[test]
    fn a_line_that_is_not_utf_8_is_read_as_java_reads_it() {
        // A comment in Latin-1, one in GBK whose last byte is a backslash, a path in each encoding.
        let properties =
            parse(b"# gr\xf6\xdfe\n# \xca\xfd\x5c\nlog.dirs=/gr\xf6\xdfe\r\nrack=z\xc3\xbcrich\n").unwrap();
        let properties: Vec<_> = properties.into_iter().map(|p| (p.key, p.value)).collect();
        assert_eq!(properties, [pair("log.dirs", "/größe"), pair("rack", "zürich")]);
    }

    #[test]
    fn utf_16_is_read_after_its_byte_order_mark_and_refused_without_it() {
        let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
        let expected = parse("# c\r\nrack=zürich\r\n".as_bytes()).unwrap();
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(parse(&utf16("\u{feff}# c\r\nrack=zürich\r\n", unit)).unwrap(), expected);
        }

        // Windows PowerShell's `>>` appends UTF-16 to a file in any encoding.
        let appended = [b"a=1\n".to_vec(), utf16("authorizer.class.name=A\r\n", u16::to_le_bytes)].concat();
        assert_eq!(parse(&appended), Err(PropertiesError::NulByte(2)));
    }

    #[test]
    fn rejects_an_oversized_file() {
        assert_eq!(parse(&vec![b'#'; MAX_FILE_BYTES + 1]), Err(PropertiesError::TooLong(MAX_FILE_BYTES + 1)));
    }
}
