//! Tests the parser of queries.

use super::parse::ParsedQuery;
use super::{Context, Query, TagPattern, TermPattern, TextPattern, parse};
use crate::Definition;

const SCHEMA: &str = "i SCHEMA t TEXT u TEXT g TAG INDEXEMPTY INDEXMISSING c TAG CASESENSITIVE \
    n NUMERIC l GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 z TEXT NOINDEX";

/// The tree of a query in a short notation, or its error.
fn parsed(dialect: u8, text: &str) -> String {
    let definition =
        Definition::parse(&Vec::from_iter(SCHEMA.split(' ').map(str::as_bytes))).unwrap();
    let parameters: [(&[u8], &[u8]); 5] = [
        (b"p", b"A|b} c"),
        (b"n", b"2"),
        (b"v", &1_f32.to_le_bytes()),
        (b"nan", &f32::NAN.to_le_bytes()),
        (b"long", &[b'x'; 100_000]),
    ];
    let context = Context {
        is_dialect_1: dialect == 1,
        parameters: parameters.into(),
        ..Context::new(&definition)
    };
    match parse(text.as_bytes(), &context) {
        Ok(ParsedQuery { query, probes, knn, .. }) => {
            let names = probes.iter().filter_map(|probe| probe.name.as_deref()).map(string);
            let parts = [show(&query)].into_iter().chain(knn.map(|knn| format!("k={}", knn.k)));
            Vec::from_iter(parts.chain(names)).join(" ")
        }
        Err(error) => error.to_string(),
    }
}

fn string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into()
}

fn show_affix(affix: &TermPattern) -> String {
    match affix {
        TermPattern::Prefix(part) => format!("{}*", string(part)),
        TermPattern::Suffix(part) => format!("*{}", string(part)),
        TermPattern::Infix(part) => format!("*{}*", string(part)),
        TermPattern::Wildcard(pattern) => format!("w'{pattern}'"),
        TermPattern::Fuzzy(word, edits) => format!("{}~{edits}", String::from_iter(word)),
    }
}

fn show(query: &Query) -> String {
    match query {
        Query::And(parts) => format!("({})", Vec::from_iter(parts.iter().map(show)).join(" ")),
        Query::Or(parts) => format!("({})", Vec::from_iter(parts.iter().map(show)).join("|")),
        Query::Not(inner) => format!("-{}", show(inner)),
        Query::Optional(inner) => format!("~{}", show(inner)),
        Query::Weight(weight, inner) => format!("{}^{weight}", show(inner)),
        Query::Text { fields, pattern } => {
            let scope = if let [field] = fields[..] { ["t:", "u:"][field] } else { "" };
            match pattern {
                TextPattern::Word { term, stem } => {
                    format!("{scope}{}", string(stem.as_ref().unwrap_or(term)))
                }
                TextPattern::Like(affix) => format!("{scope}{}", show_affix(affix)),
                TextPattern::Phrase(terms) => format!("{scope}{}", string(&terms.join(&b'+'))),
            }
        }
        Query::Tag { any_of, .. } => String::from_iter(any_of.iter().map(|tag| match tag {
            TagPattern::Exact(tag) => format!("<{}>", string(tag)),
            TagPattern::Like(affix) => show_affix(affix),
        })),
        Query::Numeric { min, max, .. } => format!("[{min} {max}]"),
        Query::Geo { longitude, latitude, metres, .. } => {
            format!("[{longitude} {latitude} {metres}]")
        }
        Query::VectorRange { radius, .. } => format!("r={radius}"),
        other => format!("{other:?}"),
    }
}

/// FT.EXPLAIN of Redis Stack 7.4 shows the same trees.
#[test]
fn precedence_depends_on_the_dialect() {
    for (text, first, second) in [
        ("x y|z w", "((x y)|(z w))", "((x y)|(z w))"),
        ("-x y", "-(x y)", "(-x y)"),
        ("~x|y", "~(x|y)", "(~x|y)"),
        ("@t:x y|z", "((t:x t:y)|t:z)", "((t:x y)|z)"),
        ("@t:x @u:y", "(t:x u:y)", "(t:x u:y)"),
        ("@t:-x y", "-(t:x t:y)", "(-t:x y)"),
        ("@t:(x) y", "(t:x y)", "(t:x y)"),
        ("-@g:{x} @n:[1 2]", "-(<x> [1 2])", "(-<x> [1 2])"),
        ("@g:{w} @g:{x}|@g:{y} @g:{z}", "(<w> (<x>|<y>) <z>)", "((<w> <x>)|(<y> <z>))"),
        ("x y=>{$weight:2;}", "(x y)^2", "(x y^2)"),
    ] {
        assert_eq!([parsed(1, text), parsed(2, text)], [first, second], "{text}");
    }
}

#[test]
fn words_and_conditions_are_normalised() {
    for (text, tree) in [
        ("", "Nothing"),
        ("the", "Nothing"),
        ("@z:x", "Nothing"),
        ("(*)", "All"),
        ("Running -the ÄÖ", "(run äö)"),
        (r#""Running" "x-y the z""#, "(running x+y+z)"),
        (r#"x "the""#, "(x Nothing)"),
        (r"x.y,z-w q\.R*", "(x y z -w q.r*)"),
        ("@t:*X *the* @g:{*Y} @c:{*Z*}", "(t:*x *the* *y *Z*)"),
        ("@t|u|t:x", "x"),
        (r#"@g:{a  b|C\ d| e* |"f|g"|""|h\*}"#, "<a b><c d>e*<f|g><><h*>"),
        ("@c:{$p} @t:$p", "(<A|b} c> t:a|b} c)"),
        ("@n:[($n +inf]", "[2.0000000000000004 inf]"),
        ("@n:[-$n,1e1] @n:[3] @n<=4 @n!=5", "([-2 10] [3 3] [-inf 4] -[5 5])"),
        ("@n:[(inf inf]", "Nothing"),
        ("@l:[-1 2 3 km]", "[-1 2 3000]"),
        ("-ismissing(@g)", "-Missing(2)"),
        ("*=>[KNN $n @v $v]", "All k=2 __v_score"),
        ("(@g:{x}) => [knn 3 @v $v EF_RUNTIME $n AS d]", "<x> k=3 d"),
        ("@v:[VECTOR_RANGE 1e-2 $v]=>{$YIELD_DISTANCE_AS: d; $EPSILON: 0.1} x", "(r=0.01 x) d"),
    ] {
        assert_eq!(parsed(2, text), tree, "{text}");
    }
}

#[test]
fn mistakes_missing_features_and_limits_are_named() {
    for text in ["(", "x)", "()", "x|", "\"x", "@t", "@t:*", "@g:{}", "@g:{x", "@n:[nan 1]", "x\\"]
    {
        for dialect in [1, 2] {
            assert!(parsed(dialect, text).starts_with("ERR Syntax error"), "{text}");
        }
    }
    for (text, error) in [
        ("%%%%x%%%%", "edits of a fuzzy term exceeds the limit of 3"),
        ("@t:x*y", "inside a word"),
        ("@g:{x*y}", "inside a word"),
        (&format!("w'{}'", "x?".repeat(200)), "exceeds the limit of 256"),
        ("x=>{$slop:1}", "slop is not supported"),
        ("@other:{x}", "Unknown field `other`"),
        ("@t:{x}", "`t` is not a TAG field"),
        ("@t:\"\"", "INDEXEMPTY"),
        ("@t:''", "INDEXEMPTY"),
        (&format!("@g:{{x{}}}", "|x".repeat(10_000)), "tags exceeds the limit of 10000"),
        ("ismissing(@t)", "INDEXMISSING"),
        ("$other", "No such parameter `other`"),
        ("@l:[0 91 1 m]", "out of range"),
        ("*=>[KNN 1 @v $p]", "has 6 bytes"),
        ("*=>[KNN 1 @v $nan]", "not finite"),
        ("*=>[KNN 1 @v $v AS t]", "already exists"),
        (&"(".repeat(100), "nesting of the query exceeds the limit of 64"),
        (&"-@t:".repeat(100), "nesting of the query exceeds the limit of 64"),
        (&"x ".repeat(5000), "words and conditions exceeds the limit of 4096"),
        (&"$long ".repeat(11), "size of the query"),
    ] {
        assert!(parsed(2, text).contains(error), "{text}: {}", parsed(2, text));
    }
}

#[test]
fn affixes_match_their_part_of_a_term() {
    let matches = |affix: TermPattern| [b"abx", b"xab", b"axb"].map(|term| affix.matches(term));
    assert_eq!(matches(TermPattern::Prefix(b"ab".into())), [true, false, false]);
    assert_eq!(matches(TermPattern::Suffix(b"ab".into())), [false, true, false]);
    assert_eq!(matches(TermPattern::Infix(b"ab".into())), [true, true, false]);
}
