//! Reads the interfaces that need no running node: the command line, the settings and the chart.

use crate::{Surface, read};
use serde_json::Value;
use testkit::crabcache;

fn output(words: &[&str]) -> String {
    let output = crabcache(words).output().expect("the binary runs");
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// The subcommands with their arguments and flags, as `help` describes them.
pub(crate) fn flags() -> Surface {
    let mut surface = Surface::default();
    // The chart runs `check-pod`, which the help does not list.
    let mut commands = vec!["crabcache".to_owned(), "crabcache check-pod".to_owned()];
    while let Some(command) = commands.pop() {
        let words = Vec::from_iter(["help"].into_iter().chain(command.split(' ').skip(1)));
        let help = output(&words);
        let (usage, sections) =
            help.split_once("Usage: ").expect("a usage").1.split_once("\n\n").expect("flags");
        surface.add(&command, [""; 0]);
        // Long descriptions continue on lines with more indentation.
        let sections = sections.replace("\n\n          ", "  ").replace("\n          ", "  ");
        let mut heading = "";
        for line in sections.lines().filter(|line| !line.is_empty()) {
            let (head, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
            match (line.starts_with(' '), heading) {
                (false, _) => heading = line,
                (true, "Commands:") if head == "help" => {}
                (true, "Commands:") => commands.push(format!("{command} {head}")),
                (true, _) if head.starts_with(['-', '<', '[']) => {
                    let (name, properties) = flag(head, text, usage);
                    surface.add(format!("{command} {name}"), properties);
                }
                (true, _) => {}
            }
        }
    }
    surface
}

/// The name and properties of an argument or a flag, whose head is like `-p, --port <PORT>`.
fn flag<'a>(head: &'a str, text: &str, usage: &str) -> (&'a str, Vec<String>) {
    let (short, rest) = head.split_once(", ").unwrap_or(("", head));
    let (name, value) = rest.split_once(' ').unwrap_or((rest, ""));
    let mut properties = Vec::from_iter((!short.is_empty()).then(|| short.to_owned()));
    if name.starts_with('-') {
        properties.push(if value.is_empty() { "switch" } else { "takes a value" }.into());
        let is_required = usage.split_whitespace().any(|word| word == name);
        properties.extend((!is_required).then(|| "optional".into()));
    }
    for note in text.split('[').filter_map(|part| part.split_once(']')) {
        match note.0.split_once(": ") {
            Some(("default", default)) => properties.push(format!("default {default}")),
            Some(("possible values" | "alias" | "aliases", list)) => {
                properties.extend(list.split(", ").map(|it| format!("accepts {it}")));
            }
            _ => {}
        }
    }
    let described = text.split("  - ").skip(1).filter_map(|it| it.split([':', ' ']).next());
    properties.extend(described.map(|it| format!("accepts {it}")));
    (name, properties)
}

/// The settings of `config defaults`. A unit test compares that text with the code.
pub(crate) fn settings() -> Surface {
    let (mut surface, mut section, mut is_live) = (Surface::default(), "", false);
    let text = output(&["config", "defaults"]);
    for line in text.lines() {
        if line.starts_with('#') {
            is_live |= line.starts_with("# [live]");
            continue;
        } else if let Some((key, value)) = line.split_once(" = ") {
            surface.add(format!("{section}.{key}"), [format!("default {value}")]);
            surface.add(format!("{section}.{key}"), is_live.then_some("live"));
        } else if line.starts_with('[') {
            section = line.trim_matches(['[', ']']);
        }
        is_live = false;
    }
    surface
}

/// The chart's values, with what their schema accepts and what each values file sets.
pub(crate) fn chart() -> Surface {
    let mut surface = Surface::default();
    let schema = serde_json::from_str(&read("config/helm/values.schema.json")).expect("JSON");
    add_schema(&mut surface, "", &schema);
    for (file, label) in
        [("", "default"), ("-dev", "dev"), ("-staging", "staging"), ("-prod", "prod")]
    {
        let text = read(format!("config/helm/values{file}.yaml"));
        // The files indent by two spaces, and the items of a list count as the value of its key.
        let mut path = Vec::new();
        let mut list_depth = usize::MAX;
        for line in text.lines().filter(|it| !it.trim().is_empty() && !it.trim().starts_with('#')) {
            let (depth, mut value) = ((line.len() - line.trim_start().len()) / 2, line.trim());
            if value.starts_with("- ") {
                list_depth = list_depth.min(depth);
            } else if depth < list_depth {
                let (key, rest) = value.split_once(':').expect("a key");
                path.truncate(depth);
                path.push(key);
                (value, list_depth) = (rest.trim(), usize::MAX);
            }
            surface.add(path.join("."), (!value.is_empty()).then(|| format!("{label} {value}")));
        }
    }
    surface
}

fn add_schema(surface: &mut Surface, prefix: &str, schema: &Value) {
    for (key, schema) in schema["properties"].as_object().into_iter().flatten() {
        for accepted in [&schema["type"], &schema["enum"]].into_iter().filter(|it| !it.is_null()) {
            let list = accepted.as_array().map_or(std::slice::from_ref(accepted), Vec::as_slice);
            let names = list.iter().map(|it| format!("accepts {it}").replace('"', ""));
            surface.add(format!("{prefix}{key}"), names);
        }
        add_schema(surface, &format!("{prefix}{key}."), schema);
    }
}
