//! Formats the tables that describe groups.

use crate::output::{joined, row, width};
use crate::partition::{TopicPartition, indexes_by_topic};

/// A table column. If `fits_content` is set, it widens to fit its longest cell.
pub struct Column {
    header: &'static str,
    min_width: usize,
    fits_content: bool,
    is_shown: bool,
}

/// A fixed-width column. Longer cells overflow it.
pub fn fixed(header: &'static str, min_width: usize) -> Column {
    Column { header, min_width, fits_content: false, is_shown: true }
}

/// A column that fits its longest cell.
pub fn auto_sized(header: &'static str, min_width: usize) -> Column {
    Column { fits_content: true, ..fixed(header, min_width) }
}

impl Column {
    /// Hides the column unless `is_shown`.
    pub fn only_if(self, is_shown: bool) -> Self {
        Self { is_shown, ..self }
    }
}

/// Formats a table as lines, starting with the header.
pub fn table<const N: usize>(columns: &[Column; N], rows: &[[String; N]]) -> Vec<String> {
    let shown = || columns.iter().enumerate().filter(|(_, column)| column.is_shown);
    let cells = |index: usize, column: &Column| {
        rows.iter().filter_map(move |row| row.get(index)).take(if column.fits_content {
            usize::MAX
        } else {
            0
        })
    };
    let widths: Vec<_> =
        shown().map(|(index, column)| width(cells(index, column), column.min_width)).collect();

    let lines = rows.iter().map(|cells| row(shown().filter_map(|(index, _)| cells.get(index)), &widths));
    [row(shown().map(|(_, column)| column.header), &widths)].into_iter().chain(lines).collect()
}

/// Formats partitions as `orders:0,1;refunds:0`. Returns `none` if there are no partitions.
pub fn format_partitions(partitions: &[TopicPartition], none: &str) -> String {
    let topics = indexes_by_topic(partitions, |topic, numbers| format!("{topic}:{}", joined(numbers, ",")));
    if topics.is_empty() { none.to_owned() } else { topics.join(";") }
}
