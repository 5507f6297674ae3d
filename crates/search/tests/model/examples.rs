//! Scores, invalid values and the cost of queries, which the random tests do not cover.

use search::Error;

use crate::node::{Node, SHARDS, Stored};

const VECTORS: &str = "$.v AS v VECTOR FLAT 6 TYPE FLOAT32 DISTANCE_METRIC L2 DIM";

/// The keys are the positions of the documents.
fn node(fields: &str, documents: impl IntoIterator<Item = impl Into<String>>) -> Node {
    let mut node = Node::new(&format!("ON JSON SCHEMA {fields}"));
    for (key, document) in documents.into_iter().enumerate() {
        node.put(&key.to_string(), (key % SHARDS) as u16, None, Stored::Json(document.into()));
    }
    node
}

fn keys(node: &mut Node, query: &str, options: &str) -> String {
    let reply = node.search(query, &format!("NOCONTENT {options}"), &[0; 4], |_| {});
    reply.expect(query)[1..].join(" ")
}

fn articles() -> Node {
    let documents = [
        r#"{"body":"red crab"}"#,
        r#"{"body":"crab crabs sand sand sand"}"#,
        r#"{"title":"crab","body":"blue"}"#,
        r#"{"title":"","body":"red red wine"}"#,
    ];
    node("$.title AS title TEXT WEIGHT 5 INDEXEMPTY $.body AS body TEXT", documents)
}

#[test]
fn scores_follow_their_formulas_with_the_statistics_of_all_shards() {
    // Two of four documents have the word, and their weighted lengths add up to 21.
    let average = 21.0 / 4.0;
    let standard = |count: f64, words: f64| {
        2_f64.ln() * count * 2.2 / (count + 1.2 * (0.25 + 0.75 * words / average))
    };
    let legacy = |count: f64| count / (count + 1.2 * (0.5 + 0.5 * average));
    for (scorer, expected) in [
        ("BM25STD", [0.0, standard(1.0, 2.0), 3.0, standard(2.0, 8.0)]),
        ("BM25", [3.0, legacy(2.0), 0.0, legacy(1.0)]),
        ("TFIDF", [0.0, 1.0, 3.0, 2.0 / 5.0]),
    ] {
        let reply = keys(&mut articles(), "red", &format!("WITHSCORES SCORER {scorer}"));
        let numbers: Vec<f64> = reply.split(' ').map(|it| it.parse().unwrap()).collect();
        assert!((0..4).all(|at| (numbers[at] - expected[at]).abs() < 1e-9), "{scorer}: {reply}");
    }
}

#[test]
fn patterns_count_every_occurrence_in_a_long_document() {
    let words = String::from_iter((0..3000).chain([7; 5]).map(|n| format!("w{n}x ")));
    let mut node = node("$.t AS t TEXT", [format!(r#"{{"t":"{words}"}}"#)]);
    // TFIDF divides by the highest frequency, which is 6. The last query needs bitmaps.
    let many = "*x w'w*' w'*x' w'w*x' w'?*x' w'w?*' w7*";
    for (query, count) in [("*x", 3005.0), ("*99x|w7*", 146.0), (many, 6.0 * 3005.0 + 116.0)] {
        let reply = keys(&mut node, query, "WITHSCORES SCORER TFIDF");
        let score: f64 = reply.split_once(' ').unwrap().1.parse().unwrap();
        assert!((score - count / 6.0).abs() < 1e-9, "{query}: {reply}");
    }
}

#[test]
fn weights_and_optional_words_change_the_order() {
    for (query, expected) in [
        ("crab", "2 1 0"),
        ("crab ~red", "0 2 1"),
        ("~wine", "3 0 1 2"),
        ("blue|wine", "2 3"),
        ("blue|(wine=>{$weight: 3})", "3 2"),
        ("@title:\"\"", "3"),
    ] {
        assert_eq!(keys(&mut articles(), query, "SCORER BM25STD"), expected, "{query}");
    }
}

#[test]
fn words_are_stemmed_in_the_language_of_the_index_or_the_query() {
    for (language, text, query) in [
        ("german", "alte Häuser", "Häusern"),
        ("french", "un journal", "journaux"),
        ("spanish", "ellos cantaban", "cantando"),
        ("russian", "Новые Книги", "книгами"),
    ] {
        let mut node = Node::new(&format!("ON JSON LANGUAGE {language} SCHEMA $ AS t TEXT"));
        node.put("0", 0, None, Stored::Json(format!("\"{text}\"")));
        let found = ["", "LANGUAGE english", "VERBATIM"].map(|it| keys(&mut node, query, it));
        assert_eq!(found, ["0", "", ""], "{language}");
    }
}

#[test]
fn text_can_be_sorted_by_and_keys_can_be_listed() {
    assert_eq!(keys(&mut articles(), "*", "SORTBY body LIMIT 1 2"), "1 0");
    assert_eq!(keys(&mut articles(), "crab", "INKEYS 3 1 3 9"), "1");
}

#[test]
fn documents_with_invalid_vectors_are_left_out() {
    let vectors =
        ["[1,2]", "null", "[1]", "[1,2,3]", "[1,null]", "[1,1e300]", "\"12345678\"", "{}"];
    let mut node = node(&format!("{VECTORS} 2"), vectors.map(|it| format!(r#"{{"v":{it}}}"#)));
    assert_eq!(keys(&mut node, "*", ""), "0 1");
}

#[test]
fn nearest_neighbours_are_found_with_few_reads() {
    let mut rng = fastrand::Rng::with_seed(1);
    let documents = (0..2000).map(|_| [(); 32].map(|()| rng.i16(..).to_string()).join(","));
    let mut node = node(&format!("{VECTORS} 32"), documents.map(|it| format!(r#"{{"v":[{it}]}}"#)));
    let vector = [(); 32].map(|()| f32::from(rng.i16(..)).to_le_bytes()).concat();
    let reply = node.search("*=>[KNN 10 @v $v]", "NOCONTENT", &vector, |_| {}).unwrap();
    assert_eq!(reply.len(), 11);
    assert!(node.reads.get() < 40, "{:?}", node.reads);
}

#[test]
fn equal_vectors_take_bounded_steps_and_memory() {
    let documents = std::iter::repeat_n(r#"{"v":[2]}"#, 17_000).chain([r#"{"v":[1]}"#]);
    let mut node = node(&format!("{VECTORS} 1"), documents);
    node.bytes_max = 500_000;
    let step = |node: &mut Node| assert!(node.reads.take() < 300);
    let reply =
        node.search("*=>[KNN 3 @v $v AS d]", "NOCONTENT SORTBY d", &1_f32.to_le_bytes(), step);
    assert_eq!(reply.unwrap(), ["3", "17000", "0", "1"]);
    assert_eq!(node.search("*", "LIMIT 0 17000", b"", step), Err(Error::OutOfMemory));
}

#[test]
fn prefix_of_very_many_terms_is_complete() {
    let documents =
        (0..4000).map(|it| format!(r#"{{"t":"{}{it}"}}"#, ["ab", "aa"][1.min(it % 10)]));
    let mut node = node("$.t AS text TEXT $.t AS tag TAG", documents);
    for (query, total) in [("aa*", "3600"), ("-aa*", "400"), ("@tag:{aa*|ab10}", "3601")] {
        assert_eq!(node.search(query, "LIMIT 0 0", b"", |_| {}).unwrap(), [total]);
    }
}

#[test]
fn winner_that_vanishes_or_falls_behind_is_replaced() {
    let document = |number: u8| format!(r#"{{"v":[{number}]}}"#);
    for (query, order) in [("*", "n"), ("*=>[KNN 2 @v $v AS d]", "d")] {
        for is_deleted in [false, true] {
            let mut node = node(&format!("$.v AS n NUMERIC {VECTORS} 1"), (2..9).map(document));
            let options = format!("NOCONTENT SORTBY {order} LIMIT 0 2");
            // The first step has scanned the shard of the best document.
            let reply =
                node.search(query, &options, &1_f32.to_le_bytes(), |node| match is_deleted {
                    true => node.index(0).remove(b"0"),
                    false => node.put("0", 0, None, Stored::Json(document(99))),
                });
            assert_eq!(reply.unwrap()[1..], ["1", "2"], "{query}");
        }
    }
}

#[test]
fn document_with_too_many_terms_is_left_out() {
    for kind in ["TEXT", "TAG SEPARATOR ,"] {
        let documents =
            [100_000, 100_001].map(|count| format!("\"{}\"", vec!["x"; count].join(",")));
        assert_eq!(keys(&mut node(&format!("$ AS t {kind}"), documents), "*", ""), "0");
    }
}

#[test]
fn words_are_split_and_folded_by_the_rules_of_unicode() {
    let texts = ["the baker’s “rye”—fresh in İzmir", "ΟΔΟΣ\u{a0}東京。Straße…", r"o\\’clock"];
    let mut node = node("$.t AS t TEXT $.t AS g TAG", texts.map(|it| format!(r#"{{"t":"{it}"}}"#)));
    for (query, expected) in [
        ("baker rye fresh izmir", "0"),
        ("baker’s", "0"),
        (r"o\’clock o\’* -clock", "2"),
        ("οδος 東京 STRASSE", "1"),
        ("@g:{οδος*}", "1"),
    ] {
        assert_eq!(keys(&mut node, query, ""), expected, "{query}");
    }
}

#[test]
fn a_long_query_scores_like_the_sum_of_its_words() {
    let score = |query: &str| {
        let reply = keys(&mut articles(), query, "WITHSCORES INKEYS 1 1");
        reply.split(' ').nth(1).map_or(0.0, |it| it.parse::<f64>().unwrap())
    };
    let words = ["crab", "sand", "sa*", "red", "crabs", "%sund%", "x", "y", "z", "sand"];
    assert!((score(&words.join("|")) - words.map(score).iter().sum::<f64>()).abs() < 1e-9);
}

#[test]
fn patterns_see_terms_that_change_between_the_steps() {
    let document = |word: &str| format!(r#"{{"t":"{word}"}}"#);
    let words = (0..30_000).map(|n| document(&format!("word{n}x")));
    let mut node = node("$.t AS t TEXT", words);
    for (query, expected) in [("%wort123x%", "123"), ("w'w?rd2999*8x'", "29998"), ("*d77x", "77")] {
        let mut step = 0;
        // The numbers of removed terms pass to terms that must not match.
        let replace = |node: &mut Node| {
            step += 1;
            let word = if step % 2 == 0 { format!("other{step}") } else { "word77x".into() };
            node.put("changing", 0, None, Stored::Json(document(&word)));
        };
        let reply = node.search(query, "RETURN 1 t", &[], replace).unwrap().join(" ");
        assert!(step > 2 * SHARDS && !reply.contains("other"), "{reply}");
        assert!(reply.contains(&format!(" {expected} t ")), "{query}: {reply}");
    }
}

#[test]
fn a_wildcard_that_would_hold_a_step_for_long_is_refused() {
    let mut node = node("$.t AS t TAG", [format!(r#"{{"t":"{}"}}"#, "a".repeat(100_000))]);
    assert_eq!(keys(&mut node, "@t:{w'a*a'}", ""), "0");
    let query = format!("@t:{{w'*{}b'}}", "a".repeat(250));
    assert!(matches!(node.search(&query, "", &[], |_| {}), Err(Error::Limit(..))));
}

#[test]
fn many_patterns_finish_although_each_step_finds_new_terms() {
    let text = |n: usize| Stored::Json(format!(r#"{{"t":"word{n} next{n} last{n}"}}"#));
    let (mut node, mut written) = (node("$.t AS t TEXT", [r#"{"t":"patternx7"}"#]), 0);
    let mut write = |node: &mut Node| {
        for _ in 0..20 {
            written += 1;
            node.put(&format!("new{written}"), 0, None, text(written));
        }
        assert!(written < 20_000, "the query does not advance");
    };
    (0..20).for_each(|_| write(&mut node));
    let query = Vec::from_iter((0..200).map(|n| format!("%pattern{n}%"))).join("|");
    assert_eq!(node.search(&query, "NOCONTENT", &[], write).unwrap(), ["1", "0"]);
}
