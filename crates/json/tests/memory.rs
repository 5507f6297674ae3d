//! Checks with a counting allocator that memory is reserved before it is allocated.

use json::{Arithmetic, Budget, Document, Editor, Error, Number, Path, Style, Type, Value};
use proptest::prelude::{ProptestConfig, proptest};
use proptest::sample::select;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// What a command may allocate without a reservation.
const UNRESERVED_BYTES_MAX: isize = 400 * 1024;
const BYTES_MAX: usize = 8 << 20;

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    /// The bytes that this thread has allocated, less those that it has reserved, …
    static UNRESERVED: Cell<isize> = const { Cell::new(0) };
    /// … and the highest value of that.
    static PEAK: Cell<isize> = const { Cell::new(0) };
    static RESERVED: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: every request is passed to the system's allocator unchanged. Growing a block allocates a
// new one before it frees the old one, as mimalloc does.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        UNRESERVED.set(UNRESERVED.get() + layout.size().cast_signed());
        PEAK.set(PEAK.get().max(UNRESERVED.get()));
        // SAFETY: the caller's layout is valid.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        UNRESERVED.set(UNRESERVED.get() - layout.size().cast_signed());
        // SAFETY: the system's allocator returned this memory for this layout.
        unsafe { System.dealloc(start, layout) }
    }
}

/// Runs a command that may reserve `available` bytes. Returns its result and what it has reserved.
fn within(
    available: usize,
    command: impl FnOnce(&Budget) -> Result<(), Error>,
) -> (Result<(), Error>, usize) {
    UNRESERVED.set(0);
    PEAK.set(0);
    RESERVED.set(0);
    let result = command(&Budget::reserving(move |bytes, _| {
        let fits = RESERVED.get() + bytes <= available;
        if fits {
            RESERVED.set(RESERVED.get() + bytes);
            UNRESERVED.set(UNRESERVED.get() - bytes.cast_signed());
        }
        fits
    }));
    assert!(PEAK.get() <= UNRESERVED_BYTES_MAX, "{} bytes were not reserved", PEAK.get());
    (result, RESERVED.get())
}

fn list(len: usize, item: impl Fn(usize) -> String) -> String {
    (0..len).map(item).collect::<Vec<_>>().join(",")
}

const SHAPES: usize = 9;

fn document(shape: usize, len: usize) -> String {
    match shape {
        0 => format!("[{}]", list(len, |i| i.to_string())),
        1 => format!("{{{}}}", list(len, |i| format!(r#""{i}":[{i}]"#))),
        2 => format!("{{{}}}", list(len, |i| format!(r#""{}": "\n""#, i / 2))),
        3 => format!("[{}]", list(len, |_| "1e15".into())),
        4 => format!(r#"["{}"]"#, r"one\ttwo\n".repeat(len)),
        5 => format!("[0.{}]", "123456789".repeat(len)),
        6 => format!("[{}]", list(len / 4, |i| format!(r#"{{"a":[{i},true],"b":"x"}}"#))),
        7 => {
            let object = |first| list(len, |i| format!(r#""{}":0"#, (first + i) % len));
            format!("[{{{}}},{{{}}}]", object(0), object(1))
        }
        _ => "[[[[[0]]]]]".into(),
    }
}

const EDITS: usize = 8;

fn run(text: &[u8], path: &str, edit: usize, value: &str, budget: &Budget) -> Result<(), Error> {
    let (document, path) = (Document::new(text, budget), Path::parse(path.as_bytes())?);
    let values = [Value::parse_within(value.as_bytes(), BYTES_MAX, budget)?];
    let matches = document.select(&path)?;
    let (splices, ()) = Editor::plan(document, BYTES_MAX, |editor| match edit {
        0 => editor.set(&matches, &values[0]),
        1 => editor.merge(&matches, &values[0]),
        2 => editor.delete(&matches).map(drop),
        3 => editor.clear(&matches).map(drop),
        _ => editor.each(&matches, |editor, node| match (edit, document.type_of(node)) {
            (4, Type::Array) => editor.insert(node, None, &values).map(drop),
            (5, Type::Array) => {
                let element = editor.pop(node, 0)?;
                editor.report(element.map_or(&[], |it| document.text(it)))
            }
            (6, Type::Integer) => editor
                .calculate(node, Arithmetic::Add, Number::Float(0.1))?
                .with_text(|text| editor.report(text)),
            (7, Type::String) => editor.append(node, &values[0]).map(drop),
            _ => Ok(()),
        }),
    })?;
    let style = Style { indent: b"  ", newline: b"\n", space: b" " };
    style.format(&splices.apply(document)?, BYTES_MAX, budget).map(drop)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn commands_allocate_only_what_they_have_reserved(
        (shape, value_shape, edit) in (0..SHAPES, 0..SHAPES, 0..EDITS),
        (len, value_len) in (40_000..70_000_usize, select(&[4, 60_000][..])),
        path in select(&["$", "$.*", "$..*", "$[*][0,0]", "$[?(@ == $[1])]", "$..['b','a']"][..]),
        available in select(&[500_000, 3_000_000, usize::MAX][..]),
    ) {
        let stored = Value::parse(document(shape, len).as_bytes(), BYTES_MAX).unwrap();
        let value = document(value_shape, value_len);
        let (result, _) = within(available, |it| run(stored.text(), path, edit, &value, it));
        assert!(result != Err(Error::OutOfMemory) || available < usize::MAX);
    }
}

#[test]
fn parsing_reserves_a_few_times_its_text_and_fails_without_memory() {
    for shape in 0..SHAPES - 1 {
        let text = document(shape, 100_000);
        let parse = |budget: &Budget| Value::parse_within(text.as_bytes(), BYTES_MAX, budget);
        let (result, reserved) = within(usize::MAX, |budget| parse(budget).map(drop));
        // The numbers of one shape become four times as long.
        let factor = if shape == 3 { 10 } else { 4 };
        assert!(result.is_ok() && reserved <= factor * text.len() + 64, "{shape}: {reserved}");
        assert_eq!(within(reserved - 1, |it| parse(it).map(drop)).0, Err(Error::OutOfMemory));
    }
}

#[test]
fn refused_commands_and_repeated_matches_need_almost_no_memory() {
    let zeros = |brackets| format!("${}", format!("[{}]", ["0"; 99].join(",")).repeat(brackets));
    let (tiny, numbers) = (document(SHAPES - 1, 0), document(0, 70_000));
    let many = format!("[{}0]", "0,".repeat(1_000_000));
    for (text, path, value, expected) in [
        (&tiny, &zeros(4)[..], "1", Err(Error::TooComplex)),
        (&tiny, &zeros(3), "1", Ok(())),
        (&many, "$..*", "1", Err(Error::TooComplex)),
        (&numbers, "$[*]", &document(4, 100), Err(Error::TooLarge)),
    ] {
        let (result, _) = within(2048, |budget| run(text.as_bytes(), path, 0, value, budget));
        assert_eq!(result, expected, "{path:.20}");
    }
}
