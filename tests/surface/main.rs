//! Compares the interfaces of the binary and the chart with those of the last release, which the
//! files in `released/` list. Entries may be added, but none may disappear or change.
//! docs/internals/formats.md explains how to record a release.

mod declared;
mod running;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::path::Path;

const SEPARATOR: &str = " | ";

/// The entries of one interface, each with its properties. A file has one line for each entry.
#[derive(Debug, Default, PartialEq)]
struct Surface(BTreeMap<String, BTreeSet<String>>);

impl Surface {
    fn add<P: Display>(&mut self, name: impl Display, properties: impl IntoIterator<Item = P>) {
        let known = self.0.entry(name.to_string().trim().to_owned()).or_default();
        known.extend(properties.into_iter().map(|it| it.to_string().trim().to_owned()));
    }

    fn parse(text: &str) -> Surface {
        let mut surface = Surface::default();
        for mut parts in text.lines().map(|line| line.split(SEPARATOR)) {
            surface.add(parts.next().expect("a name"), parts);
        }
        surface
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (name, properties) in &self.0 {
            text += name;
            text.extend(properties.iter().flat_map(|property| [SEPARATOR, property]));
            text += "\n";
        }
        text
    }

    /// Describes each entry and property of this surface that `current` lacks.
    fn breaks(&self, current: &Surface) -> Vec<String> {
        let mut breaks = Vec::new();
        for (name, released) in &self.0 {
            let Some(now) = current.0.get(name) else {
                breaks.push(format!("`{name}` is gone"));
                continue;
            };
            let lost = released.difference(now);
            breaks.extend(lost.map(|it| format!("`{name}` has lost `{it}`, and now has {now:?}")));
        }
        breaks
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn released(interface: &str) -> Surface {
    Surface::parse(&read(format!("tests/surface/released/{interface}.txt")))
}

/// Fails with all breaks at once. Recording comes afterwards, so it cannot hide one.
fn check(interfaces: &[(&str, Surface)]) {
    let mut breaks = Vec::new();
    for (name, current) in interfaces {
        breaks.extend(released(name).breaks(current).iter().map(|it| format!("{name}.txt: {it}")));
    }
    assert!(breaks.is_empty(), "programs for the last release would break:\n{}", breaks.join("\n"));
    if testkit::variable("CRABCACHE_RECORD").is_some_and(|value| value == "1") {
        for (name, current) in interfaces {
            let path = root().join(format!("tests/surface/released/{name}.txt"));
            fs::write(path, current.text()).expect("a writable file");
        }
    }
}

#[test]
fn flags_settings_and_chart_values_are_kept() {
    check(&[
        ("flags", declared::flags()),
        ("settings", declared::settings()),
        ("chart", declared::chart()),
    ]);
}

#[test]
fn replies_of_nodes_and_tools_are_kept() {
    let interfaces = running::interfaces();
    check(&interfaces);
    let (_, json) = interfaces.iter().find(|it| it.0 == "json").expect("the JSON fields");
    for flag in declared::flags().0.keys() {
        let command = flag.strip_prefix("crabcache ").and_then(|it| it.strip_suffix(" --json"));
        // For these, the flag only turns the text off. `cli` has no fields of its own.
        let silent =
            ["cluster add", "cluster replace", "cluster refresh", "cluster rotate-password"];
        let Some(command) = command.filter(|it| !silent.contains(it) && *it != "cli") else {
            continue;
        };
        let is_run = json.0.keys().any(|field| field.starts_with(&format!("{command} .")));
        assert!(is_run, "running.rs should run `{command} --json`");
    }
}

#[test]
fn removals_and_changes_are_breaks_but_additions_are_not() {
    let text = "--all\n--port | -p | default 7001\n";
    let released = Surface::parse(text);
    assert_eq!(released.text(), text);
    let breaks = |text| released.breaks(&Surface::parse(text));
    assert_eq!(breaks("--new\n--port | default 7001 | -p | -P\n--all | -a"), [""; 0]);
    assert_eq!(breaks("--port | -p | default 7001"), ["`--all` is gone"]);
    assert_eq!(
        breaks("--all\n--port | -p | default 70010"),
        [r#"`--port` has lost `default 7001`, and now has {"-p", "default 70010"}"#]
    );
}
