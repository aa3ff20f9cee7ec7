//! Regular expressions in `java.util.regex` syntax, translated for the `fancy-regex` crate. Matching may
//! backtrack, so use this only for patterns from administrators. Patterns from clients use [`super::re2`].

use std::iter::{Peekable, from_fn};
use std::str::Chars;

use fancy_regex::{Captures, Regex, RegexBuilder};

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
    unanchored: Box<Regex>,
    anchored: Box<Regex>,
    folds_ascii_class: bool,
}

impl JavaRegex {
    /// Compiles an expression.
    ///
    /// # Errors
    /// Its syntax is wrong or not supported.
    pub fn new(expression: &str) -> Result<Self, JavaRegexError> {
        let Translator { out, folds_ascii_class, has_ascii_back_reference, .. } = Translator::run(expression);
        let ascii: fn(char) -> char = |letter| letter.to_ascii_lowercase();
        let compile = |translated: &str| {
            let fold = has_ascii_back_reference.then_some(ascii);
            Ok::<_, JavaRegexError>(Box::new(RegexBuilder::new(translated).backref_fold(fold).build()?))
        };
        Ok(Self {
            unanchored: compile(&out)?,
            anchored: compile(&format!(r"\A(?:{out})\z"))?,
            folds_ascii_class,
        })
    }

    /// Whether the whole text matches. Returns false if the backtracking limit is exceeded.
    pub fn is_match(&self, text: &str) -> bool {
        self.anchored.is_match(text).unwrap_or(false)
    }

    /// Java's `replaceAll`, if the whole text matches. A reference to a nonexistent group is copied
    /// literally.
    ///
    /// # Errors
    /// The backtracking limit is exceeded, or case folding could confuse a Unicode letter with an ASCII one.
    pub fn replace_if_match(&self, text: &str, replacement: &str) -> Result<Option<String>, JavaRegexError> {
        // In `(?iu)[\w.]` Rust folds the Kelvin sign and the long s into `\w`. Java does not.
        if self.folds_ascii_class && text.contains(['\u{212A}', '\u{17F}']) {
            return Err(JavaRegexError(
                "the text contains a Unicode look-alike of an ASCII letter (U+212A or U+017F), which a \
                 case-insensitive pattern cannot match safely"
                    .to_owned(),
            ));
        }
        if !self.anchored.is_match(text)? {
            return Ok(None);
        }

        let mut result = String::new();
        let mut copied_up_to = 0;
        let mut from = 0;
        // Unlike Rust's iterators, Java also finds an empty match directly after another match.
        while let Some(groups) = self.unanchored.captures_from_pos(text, from)? {
            let Some(found) = groups.get(0).filter(|regex_match| regex_match.start() >= copied_up_to) else {
                break;
            };
            result.push_str(&text[copied_up_to..found.start()]);
            expand(replacement, &groups, &mut result);
            copied_up_to = found.end();
            from = match (found.range().is_empty(), text[copied_up_to..].chars().next()) {
                (false, _) => copied_up_to,
                (true, Some(next)) => copied_up_to + next.len_utf8(),
                (true, None) => break,
            };
        }

        Ok(Some(result + &text[copied_up_to..]))
    }
}

fn expand(replacement: &str, groups: &Captures<'_, str>, out: &mut String) {
    let mut rest = replacement.chars().peekable();
    while let Some(next) = rest.next() {
        match next {
            '\\' => out.extend(rest.next()),
            '$' if rest.next_if_eq(&'{').is_some() => {
                let name: String = rest.by_ref().take_while(|c| *c != '}').collect();
                let group = name.parse().map_or_else(|_| groups.name(&name), |index| groups.get(index));
                out.extend(group.map(|capture| capture.as_str()));
            }
            '$' => {
                let mut index = None;
                let extended_index = |index: Option<usize>, digit: &char| {
                    Some(index.unwrap_or(0) * 10 + digit.to_digit(10)? as usize)
                        .filter(|number| *number < groups.len())
                };
                while let Some(extended_index) = rest.peek().and_then(|digit| extended_index(index, digit)) {
                    index = rest.next().and(Some(extended_index));
                }
                out.push_str(
                    index.map_or("$", |index| groups.get(index).map_or("", |capture| capture.as_str())),
                );
            }
            _ => out.push(next),
        }
    }
}

/// The flags on which the translation depends.
#[derive(Clone, Copy, Default)]
struct Flags {
    dot_matches_all: bool,
    ignores_case: bool,
    unicode_case: bool,
    unicode_classes: bool,
}

impl Flags {
    /// Whether case is ignored for ASCII only. Rust's `i` flag always folds Unicode, so the translation lists
    /// both cases explicitly.
    fn folds_ascii(self) -> bool {
        self.ignores_case && !self.unicode_case
    }

    fn folds_unicode(self) -> bool {
        self.ignores_case && self.unicode_case
    }
}

struct Translator<'a> {
    rest: Peekable<Chars<'a>>,
    out: String,
    flags: Flags,
    /// The flags outside each open group.
    flag_stack: Vec<Flags>,
    open_classes: usize,
    folds_ascii_class: bool,
    has_ascii_back_reference: bool,
}

impl Translator<'_> {
    fn run(expression: &str) -> Translator<'_> {
        let mut this = Translator {
            rest: expression.chars().peekable(),
            out: String::new(),
            flags: Flags::default(),
            flag_stack: Vec::new(),
            open_classes: 0,
            folds_ascii_class: false,
            has_ascii_back_reference: false,
        };
        while let Some(next) = this.rest.next() {
            this.translate_char(next);
        }
        this
    }

    fn translate_char(&mut self, next: char) {
        match (next, self.open_classes) {
            ('\\', _) => self.escape(),
            ('[', _) => {
                self.open_class();
                self.out.extend(self.rest.next_if_eq(&'^'));
                if self.rest.next_if_eq(&']').is_some() {
                    self.literal(']');
                }
            }
            (']', 1..) => self.close_class(),
            ('&', 1..) if self.rest.next_if_eq(&'&').is_some() => self.out.push_str("&&"),
            (_, 1..) => self.literal(next),
            ('(', 0) => self.group(),
            (')', 0) => {
                self.flags = self.flag_stack.pop().unwrap_or_default();
                self.out.push(next);
            }
            ('.', 0) if !self.flags.dot_matches_all => self.out.push_str(r"[^\n\r\x85\x{2028}\x{2029}]"),
            _ if next.is_alphabetic() => self.literal(next),
            _ => self.out.push(next),
        }
    }

    fn open_class(&mut self) {
        self.out += if self.open_classes == 0 && self.flags.folds_unicode() { "(?i:[" } else { "[" };
        self.open_classes += 1;
    }

    fn close_class(&mut self) {
        self.open_classes -= 1;
        self.out += if self.open_classes == 0 && self.flags.folds_unicode() { "])" } else { "]" };
    }

    fn group(&mut self) {
        self.flag_stack.push(self.flags);
        if self.rest.next_if_eq(&'?').is_none() {
            return self.out.push('(');
        }

        let letters: String = from_fn(|| self.rest.next_if(|c| "imsuxU-".contains(*c))).collect();
        let (on, off) = letters.split_once('-').unwrap_or((&letters, ""));
        let Flags { dot_matches_all, ignores_case, unicode_case, unicode_classes } = &mut self.flags;
        let flags =
            [("s", dot_matches_all), ("i", ignores_case), ("uU", unicode_case), ("U", unicode_classes)];
        for (names, flag) in flags {
            let is_name = |letter: char| names.contains(letter);
            *flag = (*flag || on.contains(is_name)) && !off.contains(is_name);
        }

        // In Rust, `U` would swap greedy and lazy.
        let rust_flags = letters.replace(['i', 'u', 'U'], "");
        match (
            rust_flags.trim_end_matches('-'),
            self.rest.next_if_eq(&')').and_then(|_| self.flag_stack.pop()),
        ) {
            ("", Some(_)) => {}
            (rust_flags, Some(_)) => self.out += &format!("(?{rust_flags})"),
            (rust_flags, None) => self.out += &format!("(?{rust_flags}"),
        }

        if letters.is_empty() && matches!(self.rest.peek(), Some('<' | 'P')) {
            // The name of the group, as in `(?<user>` and `(?P<user>`.
            self.out.extend(from_fn(|| self.rest.next_if(|c| c.is_alphanumeric() || "<_".contains(*c))));
        }
    }

    fn escape(&mut self) {
        let Some(letter) = self.rest.next() else { return self.out.push('\\') };
        if let Some(members) = self.predefined_class(letter.to_ascii_lowercase()) {
            let is_ascii =
                !self.flags.unicode_classes && (letter.eq_ignore_ascii_case(&'w') || members.contains(':'));
            self.folds_ascii_class |= is_ascii && self.open_classes > 0 && self.flags.folds_unicode();
            self.out += &format!("[{}{members}]", if letter.is_uppercase() { "^" } else { "" });
            // No range can start at a class, so `[\w-.]` has a hyphen.
            return self.out.extend(self.rest.next_if_eq(&'-').map(|_| r"\x2D"));
        }

        match letter {
            'Q' => self.quotation(),
            '1'..='9' | 'k' if self.flags.ignores_case || letter == 'k' => self.back_reference(letter),
            _ => match self.escaped_character(letter) {
                Some(character) => self.literal(character),
                None => self.out.extend(['\\', letter]),
            },
        }
    }

    fn quotation(&mut self) {
        let mut last = None;
        while let Some(next) = self.rest.next() {
            if next == '\\' && self.rest.next_if_eq(&'E').is_some() {
                break;
            }
            if let Some(before) = last.replace(next) {
                self.range(before, before);
            }
        }

        if let Some(last) = last {
            self.literal(last);
        }
    }

    fn back_reference(&mut self, first: char) {
        let mut target = String::from(first);
        if first == 'k' {
            target.extend(from_fn(|| self.rest.next_if(|c| *c != '>')));
            target.extend(self.rest.next());
        } else {
            target.extend(from_fn(|| self.rest.next_if(char::is_ascii_digit)));
        }

        self.has_ascii_back_reference |= self.flags.folds_ascii();
        self.out += &format!(r"(?{}:\{target})", if self.flags.ignores_case { "i" } else { "" });
    }

    /// The character that a backslash, `letter` and the digits after it stand for. Consumes only on success.
    fn escaped_character(&mut self, letter: char) -> Option<char> {
        let mut ahead = self.rest.clone();
        let (radix, digits): (u32, String) = match letter {
            '0' => (8, from_fn(|| ahead.next_if(|c| c.is_digit(8))).take(3).collect()),
            'x' | 'u' if ahead.next_if_eq(&'{').is_some() => {
                (16, ahead.by_ref().take_while(|c| *c != '}').collect())
            }
            'x' => (16, ahead.by_ref().take(2).collect()),
            'u' => (16, ahead.by_ref().take(4).collect()),
            _ if letter.is_ascii_alphanumeric() => {
                return "tnrfae"
                    .chars()
                    .zip("\t\n\r\x0C\x07\x1B".chars())
                    .find(|pair| pair.0 == letter)
                    .map(|pair| pair.1);
            }
            _ => return Some(letter),
        };

        let character = char::from_u32(u32::from_str_radix(&digits, radix).ok()?)?;
        self.rest = ahead;
        Some(character)
    }

    /// The contents of the bracket expression for a predefined class such as `\w`, which Java limits to ASCII
    /// by default.
    fn predefined_class(&mut self, letter: char) -> Option<String> {
        Some(match letter {
            'd' | 's' | 'w' if self.flags.unicode_classes => format!("\\{letter}"),
            'd' => "0-9".into(),
            's' => r"\t-\r\x20".into(),
            'w' => "0-9A-Za-z_".into(),
            'h' => r"\t\p{Zs}".into(),
            'v' => r"\n-\r\x85\x{2028}\x{2029}".into(),
            'p' => {
                let name: String = match self.rest.next()? {
                    '{' => self.rest.by_ref().take_while(|c| *c != '}').collect(),
                    short => short.into(),
                };
                self.property(&name)
            }
            _ => return None,
        })
    }

    /// Translates `\p{name}`. In case-insensitive mode, properties such as `Lower` match letters of any case.
    fn property(&self, name: &str) -> String {
        const POSIX: &str = "Lower Upper ASCII Alpha Digit Alnum Punct Graph Print Blank Cntrl XDigit Space";
        let is_posix = POSIX.split(' ').any(|class| class == name) && !self.flags.unicode_classes;
        let name = name.trim_start_matches("Is").trim_start_matches("java");
        match (name.to_lowercase().as_str(), is_posix) {
            ("lower" | "upper", true) if self.flags.ignores_case => "[:alpha:]".into(),
            (name, true) => format!("[:{name}:]"),
            ("ll" | "lu" | "lt", _) if self.flags.ignores_case => r"\p{Ll}\p{Lu}\p{Lt}".into(),
            ("lower" | "upper" | "lowercase" | "uppercase", _) if self.flags.ignores_case => {
                r"\p{Cased}".into()
            }
            _ => format!(r"\p{{{name}}}"),
        }
    }

    /// Emits a literal character or, inside a character class, the range that starts with it.
    fn literal(&mut self, first: char) {
        let mut ahead = self.rest.clone();
        let starts_range = self.open_classes > 0 && ahead.next() == Some('-');
        let Some(last) = ahead.next().filter(|c| starts_range && !"[]".contains(*c)) else {
            return self.range(first, first);
        };

        self.rest = ahead;
        let last = match last {
            '\\' => self.rest.next().and_then(|letter| self.escaped_character(letter)),
            last => Some(last),
        };
        match last {
            Some(last) => self.range(first, last),
            // As in `[a-\d]`. Rust rejects this, too.
            None => self.out += r"a-\d",
        }
    }

    fn range(&mut self, first: char, last: char) {
        let code = |character: char| format!(r"\x{{{:X}}}", u32::from(character));
        self.open_class();
        self.out += &format!("{}-{}", code(first), code(last));
        if self.flags.folds_ascii() {
            let letters = (first..=last.min('z')).filter(char::is_ascii_alphabetic);
            self.out.extend(letters.flat_map(|c| [c.to_ascii_lowercase(), c.to_ascii_uppercase()]));
        }
        self.close_class();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_folding_is_ascii_only_without_the_unicode_flag() {
        for (expression, matched, other) in [
            ("(?i)jÜrgen", "JÜRGEN", "Jürgen"),
            ("(?iu)jÜrgen", "Jürgen", "Jurgen"),
            ("(?U)(?i)[Ü]\\w", "üü", "uü"),
            ("(?iu)ü(?-u)ü", "Üü", "ÜÜ"),
            ("(?i)ks", "KS", "\u{212A}\u{17F}"),
            ("(?i)[a-z]+", "Kafka", "\u{212A}afka"),
            ("(?i)[^k][X-b][À-Ý]", "\u{212A}yÜ", "\u{212A}yü"),
            ("(?i)[^a-c]", "D", "B"),
            ("(?i)[a-z&&[^b]]", "A", "B"),
            (r"(?iu)\w", "K", "\u{212A}"),
            (r"(?i)\x61\u0062\x{63}\0144\Qeü\E[\x66-\x67]", "ABCDEüG", "ABCDEÜG"),
            (r"(?i)\p{Lower}\p{Lu}", "Aü", "Üü"),
            (r"(?i)(?<name>..)\k<name>\1", "aüAüAü", "aüAüAÜ"),
            ("((?i)a)b(?i:c)(?<=C)d", "AbCd", "ABCd"),
        ] {
            let regex = JavaRegex::new(expression).unwrap();
            assert!(regex.is_match(matched) && !regex.is_match(other), "{expression}");
        }
    }

    #[test]
    fn follows_java_semantics() {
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
        for wrong in ["(", "a)|(b", "[a", "[z-a]", r"[a-\d]", r"\xZZ", "\\", "*", r"\p", r"\p{Nothing}"] {
            assert!(JavaRegex::new(wrong).is_err(), "{wrong}");
        }
    }
}
