//! Tests everything from a request's options to its reply. Each document is the only match of a
//! node of its own, so no index takes part.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{
    Content, Definition, Error, Merge, Operation, Partial, PartialDecoder, Request, Results, Writer,
};

const SCHEMA: &str = "i ON JSON SCHEMA $.g AS g TAG $.n AS n NUMERIC \
    $.v AS v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";

/// Keys, scores that also serve as distances, and documents.
const DOCUMENTS: [(&str, f64, &str); 4] = [
    ("d", 1.0, r#"{"g":"x","n":10}"#),
    ("c", 4.0, r#"{"g":"x,y","n":2.0}"#),
    ("b", 3.0, r#"{"id":9007199254740993,"at":1234567890.123456,"z":null,"o":[true]}"#),
    ("a", 2.0, r#"{"g":"x","n":2}"#),
];

impl Writer for Vec<String> {
    fn array(&mut self, len: usize) {
        self.push(format!("*{len}"));
    }

    fn map(&mut self, pairs: usize) {
        self.push(format!("%{pairs}"));
    }

    fn bulk(&mut self, bytes: &[u8]) {
        self.push(String::from_utf8_lossy(bytes).into());
    }

    fn simple(&mut self, text: &str) {
        self.push(text.into());
    }

    fn integer(&mut self, integer: i64) {
        self.push(format!(":{integer}"));
    }

    fn double(&mut self, number: f64) {
        self.push(format!(",{number}"));
    }

    fn null(&mut self) {
        self.push("_".into());
    }
}

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

fn encode(mut partial: Partial) -> Vec<u8> {
    let mut out = Vec::new();
    partial.begin_encoding(&mut out);
    while partial.encode_step(&mut out) {}
    out
}

fn decode(bytes: &[u8]) -> Result<Partial, Error> {
    let (mut decoder, mut partial) = PartialDecoder::begin(bytes)?;
    while decoder.step(&mut partial)? {}
    Ok(partial)
}

fn partials(operation: Operation, args: &str) -> Result<(Arc<Request>, Vec<Partial>), Error> {
    let request =
        Request::parse(operation, Definition::parse(&words(SCHEMA))?.into(), &words(args))?;
    let partials = DOCUMENTS.map(|(key, score, text)| {
        let row = request.row(
            key.as_bytes(),
            score,
            &[Some(score)],
            Content::Json(text.as_bytes()),
            usize::MAX,
        );
        let mut partial = Partial { total: 1, ..Partial::default() };
        if request.keep > 0 {
            partial.rows.push(row.unwrap());
        }
        decode(&encode(partial)).unwrap()
    });
    Ok((request.into(), partials.into()))
}

fn finish(mut merge: Merge) -> Result<Results, Error> {
    loop {
        if let Some(results) = merge.step()? {
            assert_eq!(merge.bytes(), 0);
            return Ok(results);
        }
    }
}

fn run(operation: Operation, args: &str) -> Result<Results, Error> {
    let (request, partials) = partials(operation, args)?;
    finish(Merge::new(request, partials, usize::MAX))
}

/// Also checks that arrays and maps have the lengths that they announce.
fn reply(results: &mut Results, rows_max: usize, resp3: bool) -> String {
    let mut out = Vec::new();
    results.begin(rows_max, resp3, &mut out);
    while results.write_next(&mut out) {}
    let announced = |marker| -> usize {
        out.iter().filter_map(|part| part.strip_prefix(marker)?.parse::<usize>().ok()).sum()
    };
    assert_eq!(out.len(), 1 + announced('*') + 2 * announced('%'), "{out:?}");
    out.join(" ")
}

fn check(operation: Operation, cases: &[(&str, &str)]) {
    for (args, expected) in cases {
        let text = run(operation, args).map(|mut results| reply(&mut results, usize::MAX, false));
        assert_eq!(text.unwrap_or_else(|error| error.to_string()), *expected, "{args}");
    }
}

#[test]
fn search_sorts_pages_and_returns_fields() {
    let nearest = "*=>[KNN\t2\t@v\t$v] PARAMS 2 v x DIALECT 2";
    let cases = [
        ("* LIMIT 0 0", "*1 :4"),
        ("* NOCONTENT LIMIT 1 2", "*3 :4 b c"),
        ("* RETURN 0 WITHSCORES LIMIT 0 2", "*5 :4 c ,4 b ,3"),
        ("* NOCONTENT SORTBY n DESC WITHSORTKEYS", "*9 :4 d #10 a #2 c #2 b _"),
        ("* SORTBY n LIMIT 1 1", r#"*3 :4 c %2 n 2 $ {"g":"x,y","n":2.0}"#),
        ("* LIMIT 1 1 RETURN 6 n $.z $.o $.o[0] AS first", "*3 :4 b %3 $.z _ $.o [true] first 1"),
        ("* LIMIT 1 1 RETURN 1 $.id", "*3 :4 b %1 $.id 9007199254740993"),
        ("* LIMIT 1 1 RETURN 1 $.at", "*3 :4 b %1 $.at 1234567890.123456"),
        (&format!("{nearest} RETURN 1 __v_score"), "*5 :2 d %1 __v_score 1 a %1 __v_score 2"),
        (&format!("{nearest} NOCONTENT SORTBY n LIMIT 0 1"), "*2 :2 a"),
        (&format!("{nearest} NOCONTENT SORTBY __v_score DESC"), "*3 :2 a d"),
        ("* SORTBY other", "ERR Property `other` not loaded nor in schema"),
        ("* SUMMARIZE", "ERR SUMMARIZE is not supported"),
        ("* DIALECT 3", "ERR DIALECT 3 is not supported"),
        ("* LIMIT 1 1000000", "ERR the number of rows in LIMIT exceeds the limit of 1000000"),
    ];
    check(Operation::Search, &cases);
}

#[test]
fn aggregation_runs_its_steps_in_order() {
    let cases = [
        ("* LOAD 1 @__key FILTER @n>2", "*2 :1 %2 __key d n 10"),
        ("* APPLY @n*2 AS m LIMIT 0 2", "*3 :4 %2 n 2 m 4 %1 m _"),
        ("* SORTBY 3 @n @g DESC MAX 2", "*3 :4 %2 n 2 g x,y %2 n 2 g x"),
        ("* ADDSCORES LIMIT 0 1 SORTBY 2 @__score DESC", "*2 :4 %1 __score 4"),
        ("* GROUPBY 0 REDUCE SUM 1 @n", "*2 :1 %1 __generated_aliassumn 14"),
        (
            "* APPLY split(@g) AS s GROUPBY 1 @s REDUCE COUNT 0 AS c",
            "*4 :3 %2 s x c 3 %2 s y c 1 %2 s _ c 1",
        ),
        ("* FILTER 0 GROUPBY 0 REDUCE COUNT 0", "*1 :0"),
        ("* GROUPBY 0 FILTER @n", "ERR Property `n` is not a result of GROUPBY"),
        ("* GROUPBY 0 REDUCE HLL 1 @n", "ERR REDUCE HLL is not supported"),
        (
            "* GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 1001",
            "ERR the size of a sample exceeds the limit of 1000",
        ),
        ("* FILTER sine(@n)", "ERR the function sine is not supported"),
        ("* FILTER @g+1", "ERR a value in a calculation is not a number"),
        (
            &format!("* FILTER 1{}", "+1".repeat(256)),
            "ERR the number of operands exceeds the limit of 256",
        ),
    ];
    check(Operation::Aggregate, &cases);
}

#[test]
fn reducers_and_expressions_compute_values() {
    for (step, value) in [
        ("REDUCE MIN 1 @n", "2"),
        ("REDUCE MAX 1 @n", "10"),
        ("REDUCE AVG 1 @n", "4.66666666667"),
        ("REDUCE STDDEV 1 @n", "4.61880215352"),
        ("REDUCE COUNT_DISTINCT 1 @g", "2"),
        ("REDUCE QUANTILE 2 @n 0", "2"),
        ("REDUCE QUANTILE 2 @n 0.6", "2"),
        ("REDUCE QUANTILE 2 @n 0.7", "10"),
        ("REDUCE QUANTILE 2 @n 1", "10"),
        ("REDUCE RANDOM_SAMPLE 2 @__key 9", "*4 d b c a"),
        ("REDUCE RANDOM_SAMPLE 2 @__key 0", "*0"),
        ("REDUCE TOLIST 1 @n", "*2 2 10"),
        ("REDUCE FIRST_VALUE 4 @__key BY @n DESC", "d"),
        ("APPLY 1+2*3==7&&!0", "1"),
        ("APPLY 9-2-(-3)^2", "-2"),
        ("APPLY 1/0", "nan"),
        ("APPLY 10^20", "1e+20"),
        ("APPLY 0.00001/3", "3.33333333333e-06"),
        ("APPLY '10'<9||exists(NULL)", "0"),
        ("APPLY format('%s-%s%%',floor(1.5),upper('a'))", "1-A%"),
        ("APPLY substr('hello',1,-1)", "ell"),
        ("APPLY substr('hello',-9,99)", "hello"),
        ("APPLY contains('aXaX','X')+startswith('ab','a')", "3"),
        ("APPLY hour(7300)", "7200"),
        (&format!("APPLY 1{}", "+1".repeat(255)), "256"),
    ] {
        let (args, reply) = (format!("* GROUPBY 0 {step} AS x"), format!("*2 :1 %1 x {value}"));
        check(Operation::Aggregate, &[(&args, &reply)]);
    }
}

#[test]
fn a_sample_has_distinct_rows_from_all_parts_of_its_group() {
    let args = "* GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 200";
    let (request, mut partial) =
        (partials(Operation::Aggregate, args).unwrap().0, Partial::default());
    for n in 0..2000 {
        let (key, text) = (format!("{n:04}"), format!(r#"{{"n":{n}}}"#));
        let row = request.row(key.as_bytes(), 0.0, &[], Content::Json(text.as_bytes()), usize::MAX);
        partial.rows.push(row.unwrap());
    }
    let mut results = finish(Merge::new(request, vec![partial], usize::MAX)).unwrap();
    let text = reply(&mut results, 1, false);
    let values = text.split_once("*200 ").unwrap().1.split(' ');
    let sample: BTreeSet<u32> = values.map(|n| n.parse().unwrap()).collect();
    assert_eq!(sample.len(), 200);
    for start in [0, 500, 1000, 1500] {
        assert!((30..70).contains(&sample.range(start..start + 500).count()), "{sample:?}");
    }
}

#[test]
fn cursor_returns_each_row_once_in_either_protocol() {
    let mut results = run(Operation::Aggregate, "* LOAD 1 n WITHCURSOR").unwrap();
    assert_eq!(reply(&mut results, 3, false), "*4 :4 %1 n 2 %0 %1 n 2");
    assert!(!results.is_exhausted());
    let rest = "%5 attributes *0 total_results :4 format STRING \
        results *1 %2 extra_attributes %1 n 10 values *0 warning *0";
    assert_eq!(reply(&mut results, 3, true), rest);
    assert!(results.is_exhausted());
}

#[test]
fn only_documents_with_content_count_as_accesses() {
    let keys = |operation, args| run(operation, args).unwrap().keys().concat();
    assert_eq!(keys(Operation::Search, "* LIMIT 1 2"), b"bc");
    assert_eq!(keys(Operation::Search, "* NOCONTENT"), b"");
    assert_eq!(keys(Operation::Aggregate, "* LOAD 1 __key"), b"");
    assert_eq!(keys(Operation::Keys, ""), b"dcba");
}

#[test]
fn info_sums_the_nodes_and_reports_the_slowest() {
    for (resp3, field) in [(false, "*6 identifier $.n"), (true, "type NUMERIC flags *0")] {
        let (request, mut partials) = partials(Operation::Info, "").unwrap();
        partials[1].set_progress(0.25);
        let text = reply(&mut finish(Merge::new(request, partials, 0)).unwrap(), 1, resp3);
        for part in [field, "num_docs :4", "indexing :1 percent_indexed ,0.25", "dim :1"] {
            assert!(text.contains(part), "{text} lacks {part}");
        }
    }
}

#[test]
fn merge_yields_and_stays_within_its_memory() {
    let doubling = " APPLY format('%s%s',@g,@g) AS g".repeat(16);
    let (request, partials) = partials(Operation::Aggregate, &format!("*{doubling}")).unwrap();
    let merge = |bytes_max| Merge::new(Arc::clone(&request), partials.clone(), bytes_max);
    assert!(merge(usize::MAX).step().unwrap().is_none());
    assert!(finish(merge(1 << 20)).unwrap().bytes() > 5 << 16);
    assert_eq!(finish(merge(100_000)).unwrap_err(), Error::OutOfMemory);
}

#[test]
fn large_partial_is_encoded_and_decoded_in_steps() {
    let mut whole = partials(Operation::Search, "*").unwrap().1.remove(0);
    let row = whole.rows.pop().unwrap();
    (0..10_000).for_each(|_| whole.rows.push(row.clone()));
    let (mut sent, mut bytes) = (whole.clone(), Vec::new());
    sent.begin_encoding(&mut bytes);
    let capacity = bytes.capacity();
    assert!((0..10_000).take_while(|_| sent.encode_step(&mut bytes)).count() > 10);
    assert_eq!((sent.bytes(), bytes.capacity()), (0, capacity));
    let (mut decoder, mut received) = PartialDecoder::begin(&bytes).unwrap();
    assert!((0..10_000).take_while(|_| decoder.step(&mut received).unwrap()).count() > 10);
    assert_eq!(received, whole);
}

#[test]
fn truncated_partial_is_refused() {
    let bytes = encode(partials(Operation::Search, "* SORTBY n").unwrap().1.remove(0));
    for len in 0..bytes.len() {
        assert_eq!(decode(&bytes[..len]), Err(Error::Damaged));
    }
}

#[test]
fn row_cannot_multiply_its_document() {
    let args = (0..9).fold("* RETURN 27".to_owned(), |args, n| format!("{args} $ AS copy{n}"));
    let definition = Definition::parse(&words(SCHEMA)).unwrap().into();
    let request = Request::parse(Operation::Search, definition, &words(&args)).unwrap();
    assert!(matches!(
        request.row(b"a", 0.0, &[], Content::Json(b"{}"), usize::MAX),
        Err(Error::Limit(_, 8))
    ));
}
