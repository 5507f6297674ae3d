//! A path, a newline and a document. Edits of valid JSON give normalised text, and those of damaged
//! text stay within its bounds.

#![no_main]

use json::{Budget, Document, Editor, Error, Node, Path, Type, Value};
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
    let (nodes, mut editor) = (document.select(path)?, Editor::new(document, BYTES_MAX));
    assert!(nodes.len() <= 1 || !path.is_static());
    let is_array = |node: &Node| document.type_of(*node) == Type::Array;
    let mut arrays = nodes.iter().copied().filter(is_array);
    match number {
        0 => editor.set(&nodes, &value),
        1 => editor.merge(&nodes, &value),
        2 => editor.create(path, &value).map(drop),
        3 => editor.delete(&nodes).map(drop),
        4 => editor.clear(&nodes).map(drop),
        5 => arrays.try_for_each(|array| editor.pop(array, 1).map(drop)),
        6 => arrays.try_for_each(|array| editor.trim(array, 1, -2).map(drop)),
        _ => {
            let values = [value];
            arrays.try_for_each(|array| editor.insert(array, Some(-1), &values).map(drop))
        }
    }?;
    Ok(editor.finish()?.apply(text))
}
