//! The types of config values, as reported by `DescribeConfigs`.

/// The type of a config value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    /// `true` or `false`.
    Boolean,
    /// A 16-bit integer.
    Short,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// Any other type. Its values are not validated.
    Other,
}

impl From<i8> for ConfigKind {
    fn from(code: i8) -> Self {
        match code {
            1 => Self::Boolean,
            3 => Self::Int,
            4 => Self::Short,
            5 => Self::Long,
            6 => Self::Double,
            _ => Self::Other,
        }
    }
}

impl ConfigKind {
    /// Whether `value` parses as this type. Like Kafka, ignores surrounding whitespace.
    pub fn accepts(self, value: &str) -> bool {
        let value = value.trim();
        match self {
            Self::Boolean => value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false"),
            Self::Short => value.parse::<i16>().is_ok(),
            Self::Int => value.parse::<i32>().is_ok(),
            Self::Long => value.parse::<i64>().is_ok(),
            Self::Double => value.parse::<f64>().is_ok(),
            Self::Other => true,
        }
    }

    /// The type's description, to follow "is not" in an error message.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Boolean => "true or false",
            Self::Short => "a 16-bit integer",
            Self::Int => "a 32-bit integer",
            Self::Long => "a 64-bit integer",
            Self::Double => "a number",
            Self::Other => "text",
        }
    }
}
