//! Tracks the versions in which a struct exists, and builds the version checks for its fields.

use crate::names::field_name;
use crate::schema::{Field, Type, Versions};

/// A struct to be emitted.
pub struct Scope<'a> {
    pub name: &'a str,
    pub fields: &'a [Field],
    /// The versions in which it can occur.
    pub versions: Versions,
    /// The message's flexible versions.
    pub flexible: Versions,
}

impl Scope<'_> {
    /// The versions of this struct that have the field.
    pub fn versions_of(&self, field: &Field) -> Versions {
        self.versions.intersect(field.versions())
    }

    /// The versions of this struct in which the field is tagged.
    pub fn tagged_versions_of(&self, field: &Field) -> Versions {
        self.versions_of(field).intersect(field.tagged_versions)
    }

    /// A condition that tests whether `v` is in `versions`, given that it is in `within`. Returns `None` if
    /// that is always true.
    pub fn condition(within: Versions, versions: Versions) -> Option<String> {
        if versions.covers(within) {
            return None;
        }
        if versions.is_empty() {
            return Some("false".to_owned());
        }

        let from = (versions.from > within.from).then(|| format!("v >= {}", versions.from));
        let to = (versions.to < within.to).then(|| format!("v <= {}", versions.to));
        Some(match (from, to) {
            (Some(_), Some(_)) if versions.from == versions.to => format!("v == {}", versions.from),
            (Some(_), Some(_)) => format!("({}..={}).contains(&v)", versions.from, versions.to),
            (from, to) => from.or(to).unwrap_or_default(),
        })
    }

    /// An expression for whether the field uses compact lengths. It is the variable `f` if that depends on
    /// `v`.
    pub fn flexible(&self, field: &Field) -> &'static str {
        let flexible = field.flexible_versions.unwrap_or(self.flexible);
        if flexible.covers(self.versions_of(field)) {
            "true"
        } else if self.versions_of(field).intersect(flexible).is_empty() {
            "false"
        } else {
            "f"
        }
    }

    /// The statement `let f = …;`, if any field needs it.
    pub fn bind_flexible(&self) -> String {
        let needed = self.fields.iter().any(|field| self.flexible(field) == "f" && has_length(&field.kind));
        match Self::condition(self.versions, self.flexible.intersect(self.versions)) {
            Some(condition) if needed => format!("let f = {condition};\n"),
            _ => String::new(),
        }
    }

    /// `Struct.field`, for errors.
    pub fn label(&self, field: &Field) -> String {
        format!("{}.{}", self.name, field_name(&field.name).trim_start_matches("r#"))
    }
}

/// Whether the field is an `Option`: it is nullable in some version, or has the type `records`.
pub fn is_nullable(field: &Field) -> bool {
    !field.nullable_versions.is_empty() || field.kind == Type::Records
}

fn has_length(kind: &Type) -> bool {
    !matches!(kind, Type::Fixed(_) | Type::Struct(_))
}

/// Wraps statements in a condition.
pub fn wrap_in_condition(condition: Option<&str>, body: &str) -> String {
    match condition {
        Some(condition) => format!("if {condition} {{ {body} }}\n"),
        None => format!("{body}\n"),
    }
}
