//! The results of queries, compared with those of Redis Stack 7.4.

use testkit::acl::{ask, call, ok};
use testkit::replies::Reply;
use testkit::{Client, Node};

/// Generated commands with tabs between their words, and after `=>` what Redis has returned. About
/// one in a hundred had another result here, and was left out; the manual names the differences.
const OBSERVED: &str = include_str!("../data/search-replies.txt");

fn text(reply: Reply) -> String {
    if reply == Reply::Null { "nil".into() } else { String::from_utf8(reply.bytes()).unwrap() }
}

/// The values of a row in the order of their names.
fn row(reply: Reply) -> String {
    let words = Vec::from_iter(reply.array().into_iter().map(text));
    let mut pairs = Vec::from_iter(words.chunks(2).map(|pair| pair.join("=")));
    pairs.sort();
    pairs.join(", ")
}

#[test]
fn generated_queries_have_the_results_of_redis() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    for line in OBSERVED.lines() {
        let (command, expected) = line.split_once("\t=>").unzip();
        let reply = client.run(&Vec::from_iter(command.unwrap_or(line).split('\t')));
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
        let Some(expected) = expected else { continue };
        let rows = reply.array().into_iter().skip(1);
        let found = match line.starts_with("FT.SEARCH") {
            true => Vec::from_iter(rows.map(|key| text(key).replace("p:", ""))).join(" "),
            false => Vec::from_iter(rows.map(row)).join("; "),
        };
        assert_eq!(found, expected, "{line}");
    }
}

fn shop() -> (Node, Client) {
    let node = Node::start(&[]);
    let mut client = node.connect();
    let vector = "v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    ok(
        &mut client,
        &format!("FT.CREATE i SCHEMA name TEXT owner TEXT tags TAG at NUMERIC {vector}"),
    );
    for [key, name, owner, tags, at, vector] in [
        ["a", "Wool hats, the best", "Will", "Red,blue", "1700000000.123456", "a"],
        ["b", "wool scarf", "Ana", "red", "01234", "c"],
        ["c", "cotton sock", "Bo", "", "7", "d"],
    ] {
        client
            .run(&["HSET", key, "name", name, "owner", owner, "tags", tags, "at", at, "v", vector]);
    }
    (node, client)
}

/// Underscores stand for spaces within the third word.
#[track_caller]
fn check(cases: &[(&str, &str)]) {
    let (_node, mut client) = shop();
    for (line, expected) in cases {
        let mut words = Vec::from_iter(line.split(' ').map(String::from));
        words[2] = words[2].replace('_', " ");
        assert_eq!(
            call(&mut client, &Vec::from_iter(words.iter().map(String::as_str))),
            *expected,
            "{line}"
        );
    }
}

#[test]
fn the_default_dialect_has_the_precedence_of_redis() {
    check(&[
        ("FT.SEARCH i wool_-hat_-scarf NOCONTENT", "[:0]"),
        ("FT.SEARCH i -@tags:{blue}_-@owner:bo NOCONTENT", "[:1 b]"),
        ("FT.SEARCH i @name:sca*_ana NOCONTENT", "[:1 b]"),
        ("FT.SEARCH i @name:wool_an* NOCONTENT", "[:1 b]"),
    ]);
}

#[test]
fn a_stop_word_in_a_parameter_keeps_its_filter_and_an_optional_one_removes_nothing() {
    check(&[
        ("FT.SEARCH i @name:wool_@owner:$o PARAMS 2 o Will NOCONTENT DIALECT 2", "[:0]"),
        ("FT.SEARCH i @name:wool_@owner:$o PARAMS 2 o Ana NOCONTENT DIALECT 2", "[:1 b]"),
        ("FT.SEARCH i (~@name:(is|it))=>[KNN_1_@v_$v] PARAMS 2 v a NOCONTENT DIALECT 2", "[:1 a]"),
    ]);
}

#[test]
fn loading_everything_returns_numbers_as_they_are_stored() {
    let (_node, mut client) = shop();
    for steps in ["SORTBY 2 @at DESC", "FILTER @at>7", "APPLY @at+1 AS next"] {
        let reply = ask(&mut client, &format!("FT.AGGREGATE i wool LOAD * {steps}"));
        assert!(
            reply.contains(" at 1700000000.123456 ") && reply.contains(" at 01234 "),
            "{reply}"
        );
        assert_eq!(reply.matches("at ").count(), 2, "{reply}");
    }
    assert!(
        ask(&mut client, "FT.AGGREGATE i sock LOAD * APPLY @at*2 AS at").contains("[at 14 name")
    );
}

#[test]
fn highlighting_marks_the_words_that_match() {
    check(&[
        (
            "FT.SEARCH i hat_wo* RETURN 1 name HIGHLIGHT",
            "[:1 a [name <b>Wool</b> <b>hats</b>, the best]]",
        ),
        (
            "FT.SEARCH i %skarf%_ana RETURN 2 name owner HIGHLIGHT FIELDS 1 name TAGS ( )",
            "[:1 b [name wool (scarf) owner Ana]]",
        ),
        (
            "FT.SEARCH i bo_-wool HIGHLIGHT",
            "[:1 c [name cotton sock owner <b>Bo</b> tags  at 7 v d]]",
        ),
    ]);
}

#[test]
fn tag_values_are_those_of_present_documents() {
    check(&[
        ("FT.TAGVALS i tags", "[blue red]"),
        ("HDEL a tags", ":1"),
        ("FT.TAGVALS i tags", "[red]"),
        ("FT.TAGVALS i name", "-Not a tag field"),
        ("FT.TAGVALS i other", "-No such field"),
    ]);
}

#[test]
fn a_hybrid_query_combines_both_rankings() {
    let (_node, mut client) = shop();
    for (options, total, rows) in [
        // The text ranks a and b, and the vector c, b and a.
        (
            "COMBINE RRF 2 CONSTANT 0",
            3,
            "[__key a __score 1.33333333333] [__key b __score 1] [__key c __score 1]",
        ),
        ("KNN 2 K 1 COMBINE RRF 4 CONSTANT 0 WINDOW 1 LOAD 1 @owner", 2, "[owner Will] [owner Bo]"),
        ("FILTER @tags:{red} COMBINE LINEAR 4 ALPHA 0 BETA 2 LIMIT 0 1", 2, "[__key b __score 1]"),
        ("RANGE 2 RADIUS 0 GROUPBY 0 REDUCE COUNT 0 AS n", 1, "[n 3]"),
    ] {
        let reply =
            ask(&mut client, &format!("FT.HYBRID i SEARCH wool VSIM @v $q {options} PARAMS 2 q d"));
        assert!(
            reply.starts_with(&format!("[+total_results :{total} +results [{rows}] ")),
            "{reply}"
        );
    }
}
