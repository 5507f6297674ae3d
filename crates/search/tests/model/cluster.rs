//! Several nodes give the results of one, whichever of them reduce their rows.

use std::sync::Arc;

use fastrand::Rng;
use search::{Operation, Part, Request};

use crate::node::{Hash, Node, SHARDS, Stored, merge};

const SCHEMA: &str = "SCHEMA c TAG SORTABLE t TEXT n NUMERIC id NUMERIC \
    v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";

/// One node with all documents, and three with a part each.
fn nodes(documents: usize) -> (Node, [Node; 3]) {
    let (mut whole, mut parts) = (Node::new(SCHEMA), [(); 3].map(|()| Node::new(SCHEMA)));
    let mut rng = Rng::with_seed(1);
    for id in 0..documents {
        let (part, words) = (rng.usize(..3), rng.usize(1..6));
        // Each node has its own most common word.
        let text = (0..words).map(|_| format!("w{} ", (rng.usize(..12).min(9) + part) % 10));
        let mut fields = vec![("t", text.collect::<String>().into_bytes())];
        fields.push(("c", ["Red", "red", "Blue", "a,b"][rng.usize(..4)].into()));
        fields.push(("n", rng.i32(-5..20).to_string().into()));
        fields.retain(|_| rng.u8(..8) > 0);
        fields.extend([("id", id.to_string().into()), ("v", vec![rng.u8(..)])]);
        for node in [&mut whole, &mut parts[part]] {
            let value = Stored::Hash(Hash(fields.clone()));
            node.put(&format!("k{id}"), (id % SHARDS) as u16, None, value);
        }
    }
    (whole, parts)
}

/// Without a part, a node returns plain rows, as for a node of 0.1.2.
fn parse(node: &Node, operation: Operation, args: &str, part: Option<&Part>) -> Arc<Request> {
    let own = part.map(Part::arguments);
    let words = args.split(' ').map(str::as_bytes).chain(own.iter().flatten().map(Vec::as_slice));
    let definition = node.indexes[0].definition().clone();
    Arc::new(Request::parse_part(operation, definition, &Vec::from_iter(words)).expect(args))
}

fn run(nodes: &mut [Node], operation: Operation, args: &str, parts: &[Option<&Part>]) -> String {
    let partials = nodes.iter_mut().zip(parts).map(|(node, part)| {
        node.execute(&parse(node, operation, args, *part), |_| {}).expect(args)
    });
    let partials = partials.collect();
    merge(parse(&nodes[0], operation, args, None), partials).expect(args).join(" ")
}

#[test]
fn reduced_rows_give_the_results_of_plain_ones() {
    let ((whole, mut parts), part) = (nodes(2000), Some(&Part::default()));
    let whole = &mut [whole];
    let reducers = ",COUNT 0,SUM 1 @n,MIN 1 @n,MAX 1 @n,AVG 1 @n,STDDEV 1 @n,COUNT_DISTINCT 1 @id,\
        TOLIST 1 @id,QUANTILE 2 @id 0.3,RANDOM_SAMPLE 2 @id 5,FIRST_VALUE 1 @t,\
        FIRST_VALUE 4 @__key BY @n DESC";
    let reducers = reducers.replace(',', " REDUCE ");
    let last = [
        format!("GROUPBY 0{reducers}"),
        format!("GROUPBY 2 @c @n{reducers} FILTER @n>3 SORTBY 2 @n DESC"),
        "APPLY split(@c) AS s GROUPBY 1 @s REDUCE COUNT 0 AS k GROUPBY 1 @k".into(),
        "SORTBY 3 @c @n DESC MAX 30".into(),
        "LOAD * SORTBY 1 @n LIMIT 7 9".into(),
        "SORTBY 1 @t".into(),
    ];
    for first in ["*", "w1|w2 LOAD 1 @c", "* APPLY @n*2 AS n FILTER @n<9", "nothing"] {
        for args in last.iter().map(|last| format!("{first} {last}")) {
            let expected = run(whole, Operation::Aggregate, &args, &[None]);
            assert_eq!(run(whole, Operation::Aggregate, &args, &[part]), expected, "{args}");
            for kinds in [[part; 3], [part, None, part]] {
                assert_eq!(
                    run(&mut parts, Operation::Aggregate, &args, &kinds),
                    expected,
                    "{args}"
                );
            }
        }
    }
}

#[test]
fn counting_by_category_needs_little_memory_and_few_reads() {
    let mut node = [nodes(20_000).0];
    node[0].bytes_max = 8 << 10;
    let args = "* GROUPBY 1 @c REDUCE COUNT 0 REDUCE SUM 1 @n";
    let reply = run(&mut node, Operation::Aggregate, args, &[Some(&Part::default())]);
    assert!(reply.starts_with("4 c a,b "), "{reply}");
    assert_eq!(node[0].reads.get(), 4);
}

#[test]
fn all_nodes_score_by_the_statistics_of_the_whole_database() {
    let (whole, mut parts) = nodes(300);
    let whole = &mut [whole];
    let long = Vec::from_iter((0..12).map(|n| format!("w{n}"))).join("|");
    for (operation, args) in [
        (Operation::Search, "w0|w9 WITHSCORES NOCONTENT LIMIT 0 300"),
        (Operation::Search, &format!("{long} WITHSCORES NOCONTENT SCORER TFIDF")),
        (Operation::Hybrid, "SEARCH w1|w0 VSIM @v a COMBINE LINEAR 2 WINDOW 15"),
        (Operation::Hybrid, "SEARCH w1|w0 VSIM @v a KNN 2 K 30 FILTER @c:{red} LOAD 1 @id"),
    ] {
        let counting = parse(&parts[0], operation, args, Some(&Part::counting()));
        let counted = parts.each_mut().map(|node| node.execute(&counting, |_| {}).unwrap());
        let expected = run(whole, operation, args, &[Some(&Part::default())]);
        let scoring = Part::scoring(&counted);
        assert_eq!(run(&mut parts, operation, args, &[Some(&scoring); 3]), expected, "{args}");
    }
}
