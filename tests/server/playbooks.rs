//! Holds findings, playbooks, alerts and metrics together: each finding has a playbook and an alert
//! as urgent as itself, each alert has a playbook, and alerts and charts use metrics that exist.

use crabcache_common::vitals::{CODES, Level};
use std::collections::BTreeSet;

const PLAYBOOKS: &str = concat!(
    include_str!("../../docs/operate/playbooks.md"),
    include_str!("../../docs/operate/playbooks-load.md"),
    include_str!("../../docs/operate/playbooks-standby.md"),
);
const RULES: &str = include_str!("../../docker/monitoring/rules.yaml");
const CHARTS: &str = include_str!("../../docker/monitoring/grafana/dashboards/crabcache.json");
/// What a node shows at `/metrics`.
const METRICS: &str = include_str!("../../src/http/metrics_golden.txt");

fn headings() -> impl Iterator<Item = &'static str> {
    PLAYBOOKS.lines().filter(|line| line.starts_with("## "))
}

/// The alerts, each from its name on.
fn alerts() -> impl Iterator<Item = &'static str> {
    RULES.split("- alert: ").skip(1)
}

#[test]
fn each_finding_has_a_playbook_and_an_alert() {
    for (code, level) in CODES {
        let named = format!("`{code}`");
        let headed = headings().filter(|line| line.contains(&named)).count();
        assert_eq!(headed, 1, "{code} has one heading in the playbooks");
        let names = |alert: &&str| {
            let expression = alert.lines().nth(1).unwrap_or_default();
            expression.split(['"', '|']).any(|word| word == code)
        };
        let alert = alerts().find(names);
        match level {
            Level::Bad => {
                assert!(alert.is_some_and(|alert| alert.contains("severity: page")), "{code}");
            }
            Level::Attention => assert!(alert.is_some(), "{code} has no alert"),
            Level::Notice => assert!(alert.is_none(), "{code} needs no alert"),
        }
    }
}

#[test]
fn each_alert_has_a_playbook() {
    for alert in alerts() {
        let name = alert.lines().next().unwrap_or_default();
        assert!(headings().any(|line| line.ends_with(name)), "{name}");
    }
}

#[test]
fn each_alert_names_a_playbook_and_findings_that_exist() {
    for alert in alerts() {
        let playbook = alert.split("playbook: \"").nth(1).and_then(|rest| rest.split('"').next());
        let code = playbook.expect("an annotation");
        let is_known = |line: &str| line.split(['`', ' ']).any(|word| word == code);
        assert!(headings().any(is_known), "{code}");
        for codes in alert.split("crabcache_finding{code=").skip(1) {
            for code in codes.split('"').nth(1).into_iter().flat_map(|codes| codes.split('|')) {
                assert!(CODES.iter().any(|(known, _)| *known == code), "{code}");
            }
        }
    }
}

#[test]
fn alerts_and_charts_use_metrics_that_exist() {
    let kinds = METRICS.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let known: BTreeSet<&str> = kinds.filter_map(|line| line.split(' ').next()).collect();
    let is_name = |c: char| c.is_ascii_alphanumeric() || "_:".contains(c);
    let words = [RULES, CHARTS].into_iter().flat_map(|text| text.split(|c| !is_name(c)));
    let used = words.filter(|word| word.starts_with("crabcache_") || word.starts_with("process_"));
    let mut count = 0;
    for name in used {
        let parts = ["_bucket", "_count", "_sum"];
        let whole = parts.iter().find_map(|part| name.strip_suffix(part)).unwrap_or(name);
        assert!(known.contains(name) || known.contains(whole), "{name}");
        count += 1;
    }
    assert!(count > 40, "{count}");
}
