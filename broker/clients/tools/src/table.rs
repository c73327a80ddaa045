//! Output in columns.

/// Pads a value with spaces to the width of its column. (`format!` supports no width above 65,535.)
pub(crate) fn padded(value: &str, width: usize) -> String {
    format!("{value}{}", " ".repeat(width.saturating_sub(value.chars().count())))
}

/// Formats rows below their headers, with a space between columns. `headers` has the name and the minimum width of each
/// column. The last column is not padded.
pub(crate) fn columns(headers: &[(&str, usize)], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let header = headers.iter().map(|(name, _)| (*name).to_owned()).collect();
    let rows: Vec<Vec<String>> = std::iter::once(header).chain(rows).collect();
    let width = |(column, (_, least)): (usize, &(&str, usize))| {
        let widest =
            rows.iter().filter_map(|row| row.get(column)).map(|value| value.chars().count()).fold(*least, usize::max);
        if column + 1 == headers.len() { 0 } else { widest }
    };

    let widths: Vec<usize> = headers.iter().enumerate().map(width).collect();
    let line = |row: &Vec<String>| {
        row.iter().zip(&widths).map(|(value, width)| padded(value, *width)).collect::<Vec<_>>().join(" ")
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// The columns of `headers` and `rows` whose headers are not in `hidden`.
pub(crate) fn columns_without(
    hidden: &[&str],
    headers: &[(&str, usize)],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let is_shown = |(name, _): &&(&str, usize)| !hidden.contains(name);
    let shown = |row: Vec<String>| {
        row.into_iter().zip(headers).filter(|(_, header)| is_shown(header)).map(|(value, _)| value).collect()
    };
    columns(&headers.iter().filter(is_shown).copied().collect::<Vec<_>>(), rows.into_iter().map(shown))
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
    fn a_column_has_a_least_width_and_may_be_hidden() {
        let rows = [["long-one", "b", "c", "d"].map(str::to_owned).to_vec()];
        let text = columns_without(&["B"], &[("A", 3), ("B", 3), ("C", 3), ("D", 3)], rows);
        assert_eq!(text, "A        C   D\nlong-one c   d");
    }

    #[test]
    fn a_column_is_as_wide_as_its_widest_value() {
        let rows = [vec!["1".to_owned(), "a-long-one".to_owned()], vec!["22".to_owned(), "b".to_owned()]];
        assert_eq!(tabbed(&["Id", "Name"], &rows), "Id\tName      \t\n1 \ta-long-one\t\n22\tb         \t");
    }
}
