//! Output in columns.

/// A value with blanks behind it, as wide as its column. (`format!` knows no column wider than 65,535.)
pub(crate) fn padded(value: &str, width: usize) -> String {
    format!("{value}{}", " ".repeat(width.saturating_sub(value.chars().count())))
}

/// Rows below their headers, each column as wide as its widest value and followed by a tab (`ToolsUtils.prettyPrintTable`).
pub(crate) fn tabbed(headers: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|value| value.chars().count()).max();
    let widths: Vec<usize> = headers
        .iter()
        .enumerate()
        .map(|(column, header)| width(column).unwrap_or_default().max(header.chars().count()))
        .collect();
    let line = |values: Vec<&str>| -> String {
        let cells = values.iter().zip(&widths).map(|(value, width)| padded(value, *width) + "\t");
        cells.collect::<Vec<_>>().concat()
    };
    let rows = rows.iter().map(|row| line(row.iter().map(String::as_str).collect()));
    std::iter::once(line(headers.to_vec())).chain(rows).collect::<Vec<_>>().join("\n")
}

/// Metrics of one group and client (`ToolsUtils.printMetrics`).
pub(crate) fn metrics(group: &str, client_id: &str, totals: &[(&str, u64)]) -> String {
    let full_name = |name: &str| format!("{group}:{name}:{{client-id={client_id}}}");
    let width = totals.iter().map(|(name, _)| full_name(name).len()).max().unwrap_or_default();
    let rows = totals.iter().map(|(name, total)| format!("{} : {total}.000", padded(&full_name(name), width)));
    format!("\n{} Value\n{}", padded("Metric Name", width), rows.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_may_be_very_wide() {
        assert_eq!(padded("a", 70_000).len(), 70_000);
    }

    #[test]
    fn a_column_is_as_wide_as_its_widest_value() {
        let rows = [vec!["1".to_owned(), "a-long-one".to_owned()], vec!["22".to_owned(), "b".to_owned()]];
        assert_eq!(tabbed(&["Id", "Name"], &rows), "Id\tName      \t\n1 \ta-long-one\t\n22\tb         \t");
    }
}
