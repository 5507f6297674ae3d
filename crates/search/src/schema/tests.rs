//! Tests the parser of definitions, and their stored form.

use super::Definition;
use crate::Error;

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

fn create(text: &str) -> Result<Definition, Error> {
    Definition::parse(&words(text))
}

#[test]
fn stored_form_is_fixed_and_round_trips() {
    let definition = create(
        "i stopwords 2 Y x prefix 2 a: b: nohl schema t text nostem weight 0.50 sortable \
         g as h tag indexmissing casesensitive n numeric noindex sortable l geo \
         v vector hnsw 8 dim 3 type float16 distance_metric ip ef_runtime 5",
    )
    .unwrap();
    let expected = "FT.CREATE i ON HASH PREFIX 2 a: b: SCORE 1 STOPWORDS 2 x y SCHEMA \
        t AS t TEXT WEIGHT 0.5 SORTABLE NOSTEM g AS h TAG SEPARATOR , CASESENSITIVE INDEXMISSING \
        n AS n NUMERIC SORTABLE UNF NOINDEX l AS l GEO \
        v AS v VECTOR HNSW 10 M 16 EF_CONSTRUCTION 200 TYPE FLOAT16 DIM 3 DISTANCE_METRIC IP";
    let bulks = Vec::from_iter(expected.split(' ').map(|w| format!("${}\r\n{w}\r\n", w.len())));
    let bytes = definition.to_bytes();
    assert_eq!(str::from_utf8(&bytes).unwrap(), format!("*{}\r\n{}", bulks.len(), bulks.concat()));
    assert_eq!(Definition::from_bytes(&bytes), Ok(definition));
    for len in 0..bytes.len() {
        assert_eq!(Definition::from_bytes(&bytes[..len]), Err(Error::Damaged));
    }
}

#[test]
fn a_language_is_stored_unless_it_is_the_default() {
    assert_eq!(create("i LANGUAGE English SCHEMA t TEXT"), create("i SCHEMA t TEXT"));
    let stored = create("i LANGUAGE German SCHEMA t TEXT").unwrap().to_bytes();
    assert_eq!(Definition::from_bytes(&stored).unwrap().language.name(), "german");
}

#[test]
fn alter_adds_a_field_even_if_it_is_named_like_an_option() {
    let old = create("i SCHEMA t TEXT").unwrap();
    let new = old.altered(&words("SCHEMA ADD weight NUMERIC")).unwrap();
    assert_ne!(new.fingerprint(), old.fingerprint());
    assert_eq!(Definition::from_bytes(&new.to_bytes()).unwrap().find(b"weight"), Some(1));
}

#[test]
fn mistakes_missing_features_and_limits_are_named() {
    let many_fields = (0..257).fold("i SCHEMA".to_owned(), |text, n| format!("{text} f{n} TAG"));
    for (text, error) in [
        ("i", "expected SCHEMA"),
        ("i SCHEMA", "expected another argument"),
        ("i PREFIX 9 a SCHEMA t TEXT", "fewer arguments"),
        ("i SCHEMA a\r\nb", "Invalid field type for field `a  b`"),
        ("i SCHEMA t TEXT t TAG", "Duplicate field"),
        ("i ON JSON SCHEMA $[ TEXT", "invalid JSON path"),
        ("i TEMPORARY 1 SCHEMA t TEXT", "TEMPORARY is not supported"),
        ("i LANGUAGE chinese SCHEMA t TEXT", "LANGUAGE chinese is not supported"),
        ("i SCHEMA t TEXT PHONETIC dm:en", "PHONETIC is not supported"),
        ("i SCHEMA v VECTOR SVS-VAMANA 0", "SVS-VAMANA is not supported"),
        ("i SCHEMA v VECTOR FLAT 2 DIM 2", "are required"),
        ("i SCHEMA v VECTOR FLAT 2 DIM 32769", "limit of 32768"),
        (&many_fields, "limit of 256"),
        (&format!("i SCHEMA {} TAG", "x".repeat(140_000)), "size of the definition"),
    ] {
        let message = create(text).unwrap_err().to_string();
        assert!(message.contains(error), "{message} lacks {error}");
    }
}
