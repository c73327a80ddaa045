//! Formats the report as text for people, or as JSON for scripts.

use milena_utils::text::printable;
use serde_json::{Value, json};

use crate::{
    diagnosis::Diagnosis,
    report::{Finding, Severity, list},
};

pub(crate) fn text(diagnosis: &Diagnosis) -> String {
    let report = &diagnosis.report;
    let mut lines: Vec<String> = report.findings.iter().flat_map(paragraph).collect();

    lines.push(format!("Checked: {}", list(report.checked.iter().map(|check| subject(check)))));
    if let Some((partition, time)) = report.verified.iter().min_by_key(|(_, time)| **time) {
        lines.push(format!(
            "Verified partitions: {}; least recently verified: {partition} at {time:.0}",
            report.verified.len()
        ));
    }
    for (is_needed, heading) in [(true, "Not checked:"), (false, "Does not apply:")] {
        let mut skipped = report.skipped.iter().filter(|skipped| skipped.is_needed == is_needed).peekable();
        lines.extend(skipped.peek().map(|_| heading.to_owned()));
        lines.extend(skipped.map(|skipped| format!("  {}: {}", subject(skipped.check), skipped.reason)));
    }

    lines.push(summary(&report.findings));
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}

pub(crate) fn json(diagnosis: &Diagnosis) -> String {
    let report = &diagnosis.report;
    let findings = report.findings.iter().map(|finding| {
        json!({
            "id": finding.id,
            "severity": finding.severity.name(),
            "title": finding.title,
            "evidence": finding.evidence,
            "consequence": finding.consequence,
            "cure": finding.cure,
            "commands": finding.commands,
        })
    });
    let skipped =
        report.skipped.iter().map(|it| json!({"check": it.check, "reason": it.reason, "needed": it.is_needed}));

    let verified = report.verified.iter().map(|(partition, time)| (partition, format!("{time:.0}")));

    let whole = json!({
        "connected": diagnosis.is_connected,
        "findings": findings.collect::<Value>(),
        "checked": report.checked,
        "skipped": skipped.collect::<Value>(),
        "verified": verified.collect::<Value>(),
    });
    format!("{whole:#}")
}

/// What a check examines, in plain words. The JSON report has the names of the checks, which must not change.
fn subject(check: &str) -> &str {
    match check {
        "addresses" => "advertised addresses",
        "aside" => "quarantined records",
        "dead-letters" => "dead-letter topics",
        "groups" => "the client's groups",
        "growth" => "disk growth",
        "health" => "broker health",
        "keys" => "the client's properties",
        "offsets" => "committed offsets",
        "progress" => "consumer progress",
        "quorum" => "controller quorum",
        "refusals" => "rejected clients",
        "store" => "remote storage",
        plain => plain,
    }
}

fn paragraph(finding: &Finding) -> Vec<String> {
    let mut lines = vec![format!("{}: {} [{}]", finding.severity.name().to_uppercase(), finding.title, finding.id)];
    lines.extend(finding.evidence.iter().map(|line| format!("  - {line}")));
    lines.push(format!("  Consequence: {}", finding.consequence));
    lines.push(format!("  Fix: {}", finding.cure));
    lines.extend(finding.commands.iter().map(|command| format!("    {command}")));
    lines.push(String::new());
    lines
}

fn summary(findings: &[Finding]) -> String {
    if findings.is_empty() {
        return "No findings.".to_owned();
    }

    let counts = [Severity::Error, Severity::Warning, Severity::Note].into_iter().filter_map(|severity| {
        let count = findings.iter().filter(|finding| finding.severity == severity).count();
        (count > 0).then(|| format!("{count} {}{}", severity.name(), if count == 1 { "" } else { "s" }))
    });
    format!("{}.", list(counts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        kinds,
        report::{Observations, Report},
    };

    fn diagnosis() -> Diagnosis {
        let mut seen = Observations::default();
        seen.add(&kinds::MIN_ISR_ONE, "größe\n\u{1b}[2J\u{202e}".to_owned(), ["milena 'a'".to_owned()]);

        let mut report = Report::default();
        report.add("topics", seen.findings(), Vec::new());
        report.skip("disks", "denied");
        Diagnosis { is_connected: true, report }
    }

    #[test]
    fn text_shows_every_part_and_escapes_control_characters() {
        let expected = r"WARNING: Topics accept writes with only one replica in sync [min-isr-one]
  - größe\n\u{1b}[2J\u{202e}
  Consequence: A record that was acknowledged with acks=all can be lost if one disk fails.
  Fix: Set min.insync.replicas to 2.
    milena 'a'

Checked: topics
Not checked:
  disks: denied
1 warning.";
        assert_eq!(text(&diagnosis()), expected);
    }

    #[test]
    fn json_has_the_documented_keys() {
        let finding = json!({
            "id": "min-isr-one",
            "severity": "warning",
            "title": kinds::MIN_ISR_ONE.title,
            "evidence": ["größe\n\u{1b}[2J\u{202e}"],
            "consequence": kinds::MIN_ISR_ONE.consequence,
            "cure": kinds::MIN_ISR_ONE.cure,
            "commands": ["milena 'a'"],
        });
        let skipped = json!({"check": "disks", "reason": "denied", "needed": true});

        let parsed: Value = serde_json::from_str(&json(&diagnosis())).unwrap();
        assert_eq!(
            parsed,
            json!({"connected": true, "findings": [finding], "checked": ["topics"], "skipped": [skipped], "verified": {}})
        );
    }
}
