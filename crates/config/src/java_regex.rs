//! Regular expressions in the syntax of `java.util.regex`, on the `fancy-regex` crate. Matching may
//! backtrack, so this is for an administrator's expressions. Those that clients send use [`super::re2`].

use std::iter::{Peekable, from_fn};
use std::str::Chars;

use fancy_regex::{Captures, Regex};

/// Why an expression cannot be compiled, or took too long to match.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct JavaRegexError(String);

impl From<fancy_regex::Error> for JavaRegexError {
    fn from(error: fancy_regex::Error) -> Self {
        Self(error.to_string())
    }
}

/// A compiled expression.
#[derive(Debug, Clone)]
pub struct JavaRegex {
    anywhere: Box<Regex>,
    whole: Box<Regex>,
    folds_case: bool,
}

impl JavaRegex {
    /// Compiles an expression.
    ///
    /// # Errors
    /// Its syntax is wrong or not supported.
    pub fn new(expression: &str) -> Result<Self, JavaRegexError> {
        let Translator { out: translated, folds_case, .. } = Translator::run(expression);
        let anywhere = Regex::new(&translated)?.into();
        Ok(Self { anywhere, folds_case, whole: Regex::new(&format!(r"\A(?:{translated})\z"))?.into() })
    }

    /// Whether the whole text matches. False if that takes too long.
    pub fn is_match(&self, text: &str) -> bool {
        self.whole.is_match(text).unwrap_or(false)
    }

    /// Java's `replaceAll`, if the whole text matches. A reference to a group that does not exist stays.
    ///
    /// # Errors
    /// Matching takes too long, or could take a letter for its ASCII look-alike.
    pub fn replace_if_match(&self, text: &str, replacement: &str) -> Result<Option<String>, JavaRegexError> {
        // Rust folds the Kelvin sign and the long s to `k` and `s`. Java does not.
        if self.folds_case && text.contains(['\u{212A}', '\u{17F}']) {
            return Err(JavaRegexError("the text has a look-alike of an ASCII letter".to_owned()));
        }
        if !self.whole.is_match(text)? {
            return Ok(None);
        }
        let (mut result, mut copied, mut from) = (String::new(), 0, 0);
        // Unlike Rust's iterators, Java also finds an empty match directly after another match.
        while let Some(groups) = self.anywhere.captures_from_pos(text, from)? {
            let Some(found) = groups.get(0).filter(|found| found.start() >= copied) else { break };
            result.push_str(&text[copied..found.start()]);
            expand(replacement, &groups, &mut result);
            copied = found.end();
            from = match (found.range().is_empty(), text[copied..].chars().next()) {
                (false, _) => copied,
                (true, Some(next)) => copied + next.len_utf8(),
                (true, None) => break,
            };
        }
        Ok(Some(result + &text[copied..]))
    }
}

fn expand(replacement: &str, groups: &Captures<'_, str>, out: &mut String) {
    let mut rest = replacement.chars().peekable();
    while let Some(next) = rest.next() {
        match next {
            '\\' => out.extend(rest.next()),
            '$' if rest.next_if_eq(&'{').is_some() => {
                let name: String = rest.by_ref().take_while(|it| *it != '}').collect();
                let group = name.parse().map_or_else(|_| groups.name(&name), |index| groups.get(index));
                out.extend(group.map(|it| it.as_str()));
            }
            '$' => {
                let mut index = None;
                let longer = |index: Option<usize>, digit: &char| {
                    Some(index.unwrap_or(0) * 10 + digit.to_digit(10)? as usize)
                        .filter(|it| *it < groups.len())
                };
                while let Some(longer) = rest.peek().and_then(|digit| longer(index, digit)) {
                    index = rest.next().and(Some(longer));
                }
                out.push_str(index.map_or("$", |index| groups.get(index).map_or("", |it| it.as_str())));
            }
            _ => out.push(next),
        }
    }
}

/// The flags on which the translation depends.
#[derive(Clone, Copy, Default)]
struct Flags {
    dot_matches_all: bool,
    unicode_classes: bool,
}

struct Translator<'a> {
    rest: Peekable<Chars<'a>>,
    out: String,
    flags: Flags,
    /// The flags outside each open group.
    outer: Vec<Flags>,
    open_classes: usize,
    folds_case: bool,
}

impl Translator<'_> {
    fn run(expression: &str) -> Translator<'_> {
        let (rest, flags) = (expression.chars().peekable(), Flags::default());
        let mut this = Translator {
            rest,
            out: String::new(),
            flags,
            outer: Vec::new(),
            open_classes: 0,
            folds_case: false,
        };
        while let Some(next) = this.rest.next() {
            this.take(next);
        }
        this
    }

    fn take(&mut self, next: char) {
        match (next, self.open_classes) {
            ('\\', _) => self.escape(),
            ('[', _) => {
                self.open_classes += 1;
                self.out.extend(['['].into_iter().chain(self.rest.next_if_eq(&'^')));
                self.out.extend(self.rest.next_if_eq(&']').map(|_| r"\]"));
            }
            (']', 1..) => {
                self.open_classes -= 1;
                self.out.push(next);
            }
            // Doubled, they are set operations in Rust.
            ('~' | '-', 1..) if self.out.ends_with(next) => self.literal(next),
            ('(', 0) => self.group(),
            (')', 0) => {
                self.flags = self.outer.pop().unwrap_or_default();
                self.out.push(next);
            }
            ('.', 0) if !self.flags.dot_matches_all => self.out.push_str(r"[^\n\r\x85\x{2028}\x{2029}]"),
            _ => self.out.push(next),
        }
    }

    fn group(&mut self) {
        self.outer.push(self.flags);
        if self.rest.next_if_eq(&'?').is_none() {
            return self.out.push('(');
        }
        let letters: String = from_fn(|| self.rest.next_if(|it| "imsuxU-".contains(*it))).collect();
        let (on, off) = letters.split_once('-').unwrap_or((&letters, ""));
        for (letter, flag) in [('s', &mut self.flags.dot_matches_all), ('U', &mut self.flags.unicode_classes)]
        {
            *flag = (*flag || on.contains(letter)) && !off.contains(letter);
        }
        self.folds_case |= on.contains('i');
        // In Rust, `U` would swap greedy and lazy.
        let kept = letters.replace(['u', 'U'], "");
        match (kept.trim_end_matches('-'), self.rest.next_if_eq(&')').and_then(|_| self.outer.pop())) {
            ("", Some(_)) => {}
            (kept, Some(_)) => self.out += &format!("(?{kept})"),
            (kept, None) => self.out += &format!("(?{kept}"),
        }
    }

    fn escape(&mut self) {
        let Some(letter) = self.rest.next() else { return self.out.push('\\') };
        if let Some(members) = self.predefined_class(letter.to_ascii_lowercase()) {
            self.out += &format!("[{}{members}]", if letter.is_uppercase() { "^" } else { "" });
            // No range can start at a class, so `[\w-.]` has a hyphen.
            return self.out.extend(self.rest.next_if_eq(&'-').map(|_| r"\x2D"));
        }
        match letter {
            'Q' => {
                while let Some(next) = self.rest.next() {
                    if next == '\\' && self.rest.next_if_eq(&'E').is_some() {
                        break;
                    }
                    self.literal(next);
                }
            }
            '0' => {
                let digits = from_fn(|| self.rest.next_if(|it| it.is_digit(8))?.to_digit(8)).take(3);
                let code = digits.fold(0, |code, digit| code * 8 + digit);
                self.out += &format!(r"\x{{{code:X}}}");
            }
            _ if letter.is_ascii_alphanumeric() => self.out.extend(['\\', letter]),
            _ => self.literal(letter),
        }
    }

    /// What stands between the brackets for `\w` and its like, which Java limits to ASCII by default.
    fn predefined_class(&mut self, letter: char) -> Option<String> {
        const POSIX: &str = "Lower Upper ASCII Alpha Digit Alnum Punct Graph Print Blank Cntrl XDigit Space";
        Some(match letter {
            'd' | 's' | 'w' if self.flags.unicode_classes => format!("\\{letter}"),
            'd' => "0-9".into(),
            's' => r"\t-\r\x20".into(),
            'w' => "0-9A-Za-z_".into(),
            'h' => r"\t\p{Zs}".into(),
            'v' => r"\n-\r\x85\x{2028}\x{2029}".into(),
            'p' => {
                let name: String = match self.rest.next()? {
                    '{' => self.rest.by_ref().take_while(|it| *it != '}').collect(),
                    short => short.into(),
                };
                match POSIX.split(' ').any(|it| it == name) && !self.flags.unicode_classes {
                    true => format!("[:{}:]", name.to_lowercase()),
                    false => format!(r"\p{{{}}}", name.trim_start_matches("Is").trim_start_matches("java")),
                }
            }
            _ => return None,
        })
    }

    fn literal(&mut self, letter: char) {
        self.out += &format!(r"\x{{{:X}}}", u32::from(letter));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_mean_what_they_mean_to_java() {
        for (expression, matched, other) in [
            (r"[\w-.]+", "a-b.c", "a,b"),
            (r"[^\s-]\W", "a-", "--"),
            (r"\w+", "muller", "müller"),
            (r"(?U)\w+", "müller", "m r"),
            ("^(?!__).*", "orders", "__consumer_offsets"),
            (r"(a|b)\1x++", "aaxx", "abxx"),
            (r"\Qa.b\E\<\=\0101", "a.b<=A", "axb<=A"),
            (r"\p{Alpha}\P{Alnum}\p{IsLatin}\pL\h", "aüüж ", "üüüж "),
            ("[a-z&&[^b]][]~~][+--]", "a~,", "b~,"),
            ("(?s:.).", "\ra", "a\r"),
            ("(?i)a(?-i)b", "Ab", "AB"),
        ] {
            let regex = JavaRegex::new(expression).unwrap();
            assert!(regex.is_match(matched) && !regex.is_match(other), "{expression}");
        }
        for wrong in ["(", "a)|(b", "[a", "\\", "*", r"\p", r"\p{Nothing}"] {
            assert!(JavaRegex::new(wrong).is_err(), "{wrong}");
        }
    }
}
