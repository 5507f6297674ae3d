//! Any bytes as JSON: the normal form has the value that `serde_json` reads, and is stable.

#![no_main]

use json::{Budget, Style, Value};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let tree = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).ok();
    let value = Value::parse(input, usize::MAX).ok();
    assert_eq!(value.as_ref().map(|value| tree(value.text())), tree(input).map(Some));
    if let Some(value) = value {
        let style = Style { indent: b"\t", newline: b"\n", space: b" " };
        let budget = Budget::default();
        let formatted = style.format(value.text(), usize::MAX, &budget).expect("no limit");
        assert_eq!(Value::parse(&formatted, usize::MAX).expect("JSON").text(), value.text());
    }
});
