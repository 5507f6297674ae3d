//! Reads small traces in the forms that editors, spreadsheets and scripts save them in.

use super::{Access, Format, Trace};
use std::io::Write;

fn read_as(bytes: impl AsRef<[u8]>, format: Option<Format>) -> Result<Vec<Access>, String> {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(bytes.as_ref()).expect("space on the disk");
    Trace::open(file.path(), format).and_then(Iterator::collect).map_err(|error| error.to_string())
}

fn ids_and_sizes(text: &str) -> Vec<(u64, Option<u64>)> {
    let accesses = read_as(text, None).unwrap_or_else(|error| panic!("{text:?}: {error}"));
    accesses.iter().map(|access| (access.id, access.size)).collect()
}

#[track_caller]
fn assert_fails(bytes: impl AsRef<[u8]>, expected: &str) {
    let error = read_as(bytes, None).expect_err(expected);
    assert!(error.contains(expected), "{error:?} lacks {expected:?}");
}

#[test]
fn every_line_ending_gives_the_same_accesses_and_line_numbers() {
    for end in ["\n", "\r\n", "\r"] {
        let with_ends = |text: &str| text.replace('\n', end);
        assert_eq!(ids_and_sizes(&with_ends("7\n\n8\n")), [(7, None), (8, None)]);
        assert_eq!(ids_and_sizes(&with_ends("7 2 0 0\n3 1 0 1")), [7, 8, 3].map(|id| (id, None)));
        for sized in ["1 7 50\n2 8 60\n", "id,size\n7,50\n8,60\n"] {
            assert_eq!(ids_and_sizes(&with_ends(sized)), [(7, Some(50)), (8, Some(60))]);
        }
        assert_fails(with_ends("7\n\nx\n"), "line 3: 'x'");
        assert_fails(with_ends("id,note\n7,\"a\nb\"\n,c\n"), "line 4: the ID is empty");
    }
}

#[test]
fn crlf_split_between_two_reads_is_one_line_ending() {
    // The first read ends after PEEK_BYTES, and one of the paddings puts a CR there.
    for padding in ["", " ", "  "] {
        let text = format!("{padding}{}x", "7\r\n".repeat(super::input::PEEK_BYTES));
        assert_fails(text, &format!("line {}: 'x'", super::input::PEEK_BYTES + 1));
    }
}

#[test]
fn trace_without_accesses_is_an_error() {
    for text in
        ["time,id\n", "time,id", "time,id\r\n,\r\n", "\n \n", "*\n", "3 0 0 0\n", "\u{feff}"]
    {
        assert_fails(text, "the trace contains no accesses");
    }
    for format in [Format::Csv, Format::Lirs, Format::U32be, Format::OracleGeneral] {
        assert!(read_as("", Some(format)).is_err_and(|error| error.contains("no accesses")));
    }
}

#[test]
fn exported_tables_give_the_same_accesses() {
    for table in [
        "note,id,size\n\x1b[31mred\x1b[0m,7,1200\nnul\0,8,5\n",
        "note,id,size\n\"a,b\",7,1200\n\"say \"\"1,2\"\"\",8,5\n",
        "note,id,size\n\"two\n\nlines\",7,1200\n5\" disk,8,5\n",
        "\"a, b\";id;size\nx,y;7;1200\n;8;5\n",
        "\"two\nlines\",id,size\n,7,1200\n,8,5\n",
        "id,size\n7,1200\n,\n \n8,5\n,\n\"\",\"\"\n",
        "id,,size,\n7,,1200,\n8,,5,\n",
        "note\tid\tsize\tlast\n\t7\t1200\t\n\t8\t5\t\n",
        "id,size\n7.0,1200.0\n8.0,5.0\n",
        "id,size\n7,1.2E+03\n8,5e0\n",
        "ID , \"Size\"\n 7 , \"1200\"\n8, 5",
        "sep=;\nid;size\n7;1200\n8;5\n",
        "\n,\nid,size\n7,1200\n8,5\n",
    ] {
        // A header that continues on a second line cannot be detected from the first.
        let format = table.starts_with("\"two").then_some(Format::Csv);
        let accesses = read_as(table, format).unwrap_or_else(|error| panic!("{table:?}: {error}"));
        let found: Vec<_> = accesses.iter().map(|access| (access.id, access.size)).collect();
        assert_eq!(found, [(7, Some(1200)), (8, Some(5))], "{table:?}");
    }
}

#[test]
fn empty_size_is_unknown() {
    assert_eq!(ids_and_sizes("id,size\n7,\n8,5\n"), [(7, None), (8, Some(5))]);
}

#[test]
fn text_ids_are_equal_exactly_if_their_text_is() {
    let keys = ["beta", "Beta", "\"beta\"", "\"a,b\"", "\"a,c\"", "12e45", "7", "beta", "Zoë"];
    let ids = ids_and_sizes(&format!("key\n{}\n", keys.join("\n")));
    let first_use: Vec<_> = ids.iter().map(|id| ids.iter().position(|other| other == id)).collect();
    assert_eq!(first_use, [0, 1, 0, 3, 4, 5, 6, 0, 8].map(Some));
    assert_eq!(ids[6].0, 7);
}

#[test]
fn ambiguous_tables_fail_with_line_and_cause() {
    assert_fails("id;size\n7;35.000\n", "line 2: the size '35.000' is not a whole number");
    assert_fails("id,size\n7,\"1,200\"\n", "line 2: the size '1,200' is not a whole number");
    assert_fails("id\n1.23457E+15\n", "line 2: the ID '1.23457E+15' is in scientific notation");
    assert_fails("note,key\nx, \"a,b\"\n", "line 2: the row has more fields than the header");
    assert_fails("time,id\n1\n", "line 2: too few fields: column 2 is missing");
    assert_fails("Export,\n\ntime,id\n1,7\n", "line 1: no ID column in 'Export,'");
    assert_fails("My cache trace\ntime,id\n1,7\n", "remove any title or comment");
}

#[test]
fn unclosed_quote_does_not_swallow_the_following_rows() {
    let start = "id,note\n7,a\n8,\"b\n";
    assert_fails(format!("{start}9,c\n"), "line 3: a quote is not closed before the end");
    let long = format!("{start}{}", "9,c\n".repeat(20_000));
    assert_fails(long, "line 3: a quote is not closed within 65536 bytes");
}

#[test]
fn text_is_not_mistaken_for_binary_ids() {
    assert_fails("1000\n2000\n3000\0\n", "line 3: '3000\\x00' is not a numeric ID");
    let expected = read_as("key\tsize\nключ\t5\n", None).unwrap();
    let units = || "\u{feff}key\tsize\r\nключ\t5\r\n".encode_utf16();
    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes: Vec<u8> = units().flat_map(encode).collect();
        for format in [None, Some(Format::Csv)] {
            assert_eq!(read_as(&bytes, format), Ok(expected.clone()));
        }
    }
}
