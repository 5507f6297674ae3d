//! A path, a newline and a document. Edits of valid JSON give normalised text, and those of damaged
//! text stay within its bounds.

#![no_main]

use json::{Budget, Document, Editor, Error, Path, Type, Value};
use libfuzzer_sys::fuzz_target;

const BYTES_MAX: usize = 1 << 20;

fuzz_target!(|input: &[u8]| {
    let mut lines = input.splitn(2, |byte| *byte == b'\n');
    let Ok(path) = Path::parse(lines.next().unwrap_or_default()) else { return };
    let given = lines.next().unwrap_or_default();
    let valid = Value::parse(given, BYTES_MAX).ok();
    let text = valid.as_ref().map_or(given, Value::text);
    for number in 0..8 {
        if let (Ok(new), Some(_)) = (edit(text, &path, number), &valid) {
            assert_eq!(Value::parse(&new, usize::MAX).expect("JSON").text(), new, "edit {number}");
        }
    }
});

fn edit(text: &[u8], path: &Path, number: u8) -> Result<Vec<u8>, Error> {
    let (budget, value) = (Budget::default(), Value::parse(br#"{"a":null,"b":[1]}"#, BYTES_MAX)?);
    let document = Document::new(text, &budget);
    let (matches, values) = (document.select(path)?, std::slice::from_ref(&value));
    assert!(matches.len() <= 1 || !path.is_static());
    let (splices, ()) = Editor::plan(document, BYTES_MAX, |editor| match number {
        0 => editor.set(&matches, &value),
        1 => editor.merge(&matches, &value),
        2 => editor.create(path, &value).map(drop),
        3 => editor.delete(&matches).map(drop),
        4 => editor.clear(&matches).map(drop),
        _ => editor.each(&matches, |editor, node| match (number, document.type_of(node)) {
            (5, Type::Array) => editor.pop(node, 1).map(drop),
            (6, Type::Array) => editor.trim(node, 1, -2).map(drop),
            (_, Type::Array) => editor.insert(node, Some(-1), values).map(drop),
            _ => Ok(()),
        }),
    })?;
    splices.apply(document)
}
