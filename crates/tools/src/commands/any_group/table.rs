//! The tables that describe groups. Pure.

use crate::output::{joined, row, width};
use crate::partition::{TopicPartition, numbers_by_topic};

/// A column: its head, its least width, and whether it is shown. One that `grows` fits its longest cell.
pub struct Column {
    head: &'static str,
    least: usize,
    grows: bool,
    is_shown: bool,
}

/// A column that a long cell overflows.
pub fn fixed(head: &'static str, least: usize) -> Column {
    Column { head, least, grows: false, is_shown: true }
}

/// A column that fits its longest cell.
pub fn grown(head: &'static str, least: usize) -> Column {
    Column { grows: true, ..fixed(head, least) }
}

impl Column {
    /// Leaves it out unless it `is_shown`.
    pub fn only(self, is_shown: bool) -> Self {
        Self { is_shown, ..self }
    }
}

/// The lines of a table, its head first.
pub fn table<const N: usize>(columns: &[Column; N], rows: &[[String; N]]) -> Vec<String> {
    let shown = || columns.iter().enumerate().filter(|(_, column)| column.is_shown);
    let cells = |at: usize, column: &Column| {
        rows.iter().filter_map(move |row| row.get(at)).take(if column.grows { usize::MAX } else { 0 })
    };
    let widths: Vec<_> = shown().map(|(at, column)| width(cells(at, column), column.least)).collect();
    let lines = rows.iter().map(|cells| row(shown().filter_map(|(at, _)| cells.get(at)), &widths));
    [row(shown().map(|(_, column)| column.head), &widths)].into_iter().chain(lines).collect()
}

/// `orders:0,1;refunds:0`, or `none`.
pub fn listed(partitions: &[TopicPartition], none: &str) -> String {
    let topics = numbers_by_topic(partitions, |topic, numbers| format!("{topic}:{}", joined(numbers, ",")));
    if topics.is_empty() { none.to_owned() } else { topics.join(";") }
}
