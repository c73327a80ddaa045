use super::*;

/// The file has the names that Strimzi's dashboards query, with and without its Metrics Reporter.
#[test]
fn has_the_names_of_strimzis_dashboards() {
    for line in include_str!("../../tests/strimzi-names.txt").lines().filter(|line| !line.starts_with('#')) {
        let (series, reporter) = line.split_once(' ').unwrap_or((line, ""));
        let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap();
        let metric = ALL.iter().find(|metric| metric.name == name).unwrap_or_else(|| panic!("{name} is missing"));
        assert!(metric.labels.join(",") == labels || labels == "current_state", "{line}");
        assert!(reporter.is_empty() || metric.reporter_name() == reporter, "{line}");
    }
}

#[test]
fn the_reference_has_this_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/metrics-reference.md");
    let page = std::fs::read_to_string(path).unwrap();
    let expected = format!("{}{}", page.split("| name |").next().unwrap(), reference());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, expected).unwrap();
    } else {
        assert!(page == expected, "run UPDATE_DOCS=1 cargo test -p milena-metrics --lib");
    }
}
