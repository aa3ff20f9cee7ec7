//! Reports leftovers: the fields of a document that the conversion has not consumed (read or reported).

use crate::document::Document;
use crate::field::Field;
use crate::report::{Finding, Outcome};
use crate::sensitive::{contains_sensitive, is_off, is_sensitive};
use crate::value::is_blank;

const SENSITIVE_LEFTOVER: &str = "this security or retention setting is unknown or has no equivalent. Check \
    its spelling and position, or configure it in the output as docs/operations/convert.md describes";
const ANCHOR_HINT: &str = "If the key only holds YAML anchors, remove the unused ones, and move the rest to a \
    top-level key that starts with x-";

impl Document {
    /// Reports the whole document as not converted.
    pub fn skip(&self, reason: &str) {
        self.findings.take();
        self.root().report(Outcome::Dropped, reason);
    }

    /// All findings, including one for each field that was not consumed.
    pub fn finish(self) -> Vec<Finding> {
        self.finish_with(None)
    }

    /// Like [`Self::finish`], with another message for the fields that were not consumed.
    pub fn finish_with(self, message: Option<&str>) -> Vec<Finding> {
        self.report_leftovers(&self.root(), message);
        let object = match self.kind() {
            "" => "values".to_owned(),
            kind => format!("{kind}/{}", self.name()),
        };
        let finding = |(outcome, path, message)| Finding {
            file: self.file.clone(),
            object: object.clone(),
            outcome,
            path,
            message,
        };
        self.findings.take().into_iter().map(finding).collect()
    }

    fn report_leftovers(&self, field: &Field<'_>, message: Option<&str>) {
        // In chart values an empty value means "unset". In a resource, `{}` can enable a feature.
        let is_values = self.kind().is_empty();
        if self.consumed.borrow().contains(&field.path)
            || field.value.is_null()
            || is_values && is_blank(field.value)
        {
            return;
        }

        let is_visited = self.visited.borrow().contains(&field.path);
        let has_sensitive_setting = || is_sensitive(&field.path) || contains_sensitive(field.value);
        if is_visited && field.value.is_object() {
            field.entries().iter().for_each(|(_, child)| self.report_leftovers(child, message));
        } else if is_visited && field.value.is_array() {
            field.items().iter().for_each(|item| self.report_leftovers(item, message));
        } else if self.droppable_holders.borrow().contains(&field.path) {
            field.report(Outcome::Dropped, "only holds YAML anchors, which are read where they are used");
        } else if is_values && is_off(field.value) || !has_sensitive_setting() {
            field.report(Outcome::Dropped, message.unwrap_or("unknown, unused or without an equivalent"));
        } else if is_values && message.is_none() {
            field.report(Outcome::Unsupported, &format!("{SENSITIVE_LEFTOVER}. {ANCHOR_HINT}"));
        } else {
            field.report(Outcome::Unsupported, message.unwrap_or(SENSITIVE_LEFTOVER));
        }
    }
}
