//! Compares the approximate search of an HNSW field with the exact one of a FLAT field.

use crate::node::{Hash, Node, SHARDS, Stored, merge};
use fastrand::Rng;
use search::{Operation, Request};
use std::sync::Arc;

const DIMENSIONS: usize = 200;
const DOCUMENTS: usize = 4500;
const QUERIES: usize = 30;

/// Creates a vector for a document or a query.
type Source = fn(&mut Rng) -> Vec<f32>;

fn uniform(rng: &mut Rng) -> Vec<f32> {
    (0..DIMENSIONS).map(|_| rng.f32() - 0.5).collect()
}

/// Like embeddings, these are near one of many topics, and share a part of their direction.
fn clustered(rng: &mut Rng) -> Vec<f32> {
    let (topic, length) = (uniform(&mut Rng::with_seed(rng.u64(..100))), 1.0 + rng.f32() / 4.0);
    topic.iter().zip(uniform(rng)).map(|(topic, own)| (topic + 0.7 * own + 0.3) * length).collect()
}

/// Most coordinates are zero.
fn sparse(rng: &mut Rng) -> Vec<f32> {
    let mut vector = vec![0.0; DIMENSIONS];
    (0..3).for_each(|_| vector[rng.usize(..DIMENSIONS)] = 0.1 + rng.f32());
    vector
}

fn blob(vector: &[f32]) -> Vec<u8> {
    vector.iter().flat_map(|element| element.to_le_bytes()).collect()
}

fn put(node: &mut Node, number: usize, vector: &[f32]) {
    let parity = (number % 2).to_string().into_bytes();
    let hash = Stored::Hash(Hash(vec![("v", blob(vector)), ("odd", parity)]));
    node.put(&number.to_string(), (number % SHARDS) as u16, None, hash);
}

/// The fields `exact` and `quick` index the same vectors.
fn node_with(metric: &str, source: Source, rng: &mut Rng) -> Node {
    let shape = format!("6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC {metric}");
    let fields = format!("v AS exact VECTOR FLAT {shape} v AS quick VECTOR HNSW {shape}");
    let mut node = Node::new(&format!("SCHEMA odd TAG {fields}"));
    (0..DOCUMENTS).for_each(|number| put(&mut node, number, &source(rng)));
    node
}

/// The count and the keys of a reply.
fn nearest(node: &mut Node, query: &str, vector: &[f32]) -> Vec<String> {
    node.search(query, "NOCONTENT SORTBY d", &blob(vector), |_| {}).expect(query)
}

/// The share of the nearest ten that the approximate search finds.
fn recall(node: &mut Node, filter: &str, source: Source, rng: &mut Rng) -> f64 {
    let mut found = 0;
    for vector in (0..QUERIES).map(|_| source(rng)) {
        let [exact, quick] = ["exact", "quick"]
            .map(|field| nearest(node, &format!("({filter})=>[KNN 10 @{field} $v AS d]"), &vector));
        assert_eq!((&quick[0][..], quick.len()), ("10", 11));
        found += quick[1..].iter().filter(|key| exact[1..].contains(key)).count();
    }
    found as f64 / (10 * QUERIES) as f64
}

#[test]
fn nearly_all_neighbours_are_found_in_any_kind_of_data() {
    let mut rng = Rng::with_seed(1);
    let sources =
        [("COSINE", uniform as Source), ("L2", sparse), ("L2", clustered), ("IP", clustered)];
    for (case, (metric, source)) in sources.into_iter().enumerate() {
        let recall = recall(&mut node_with(metric, source, &mut rng), "*", source, &mut rng);
        assert!(recall >= 0.98, "case {case}: {recall}");
    }
}

#[test]
fn it_stays_so_with_a_filter_and_after_the_data_has_changed() {
    let mut rng = Rng::with_seed(2);
    let mut node = node_with("COSINE", uniform, &mut rng);
    for number in 0..DOCUMENTS {
        match rng.u8(..4) {
            0 => node.index((number % SHARDS) as u16).remove(number.to_string().as_bytes()),
            1 => {}
            _ => put(&mut node, number, &clustered(&mut rng)),
        }
    }
    (0..100).for_each(|_| node.compact_step());
    for filter in ["*", "@odd:{1}"] {
        let recall = recall(&mut node, filter, clustered, &mut rng);
        assert!(recall >= 0.98, "{filter}: {recall}");
    }
}

#[test]
fn an_equal_vector_is_always_found_whatever_its_magnitude() {
    let mut rng = Rng::with_seed(3);
    let mut node = node_with("L2", clustered, &mut rng);
    for (number, factor) in (DOCUMENTS..).zip([0.0, 1e-20, 1e-9, 1.0, 1e9, 1e17]) {
        let vector = Vec::from_iter(uniform(&mut rng).iter().map(|element| element * factor));
        put(&mut node, number, &vector);
        let found = nearest(&mut node, "*=>[KNN 1 @quick $v AS d]", &vector);
        assert_eq!(found[1], number.to_string(), "{factor}");
    }
}

#[test]
fn info_names_the_approximate_fields() {
    let vector = |kind, dim| format!("VECTOR {kind} 6 TYPE FLOAT32 DIM {dim} DISTANCE_METRIC L2");
    let [a, b, c] = [vector("FLAT", 64), vector("HNSW", 64), vector("HNSW", 63)];
    let mut node = Node::new(&format!("SCHEMA a {a} b {b} c {c}"));
    let request = Request::parse(Operation::Info, node.indexes[0].definition().clone(), &[]);
    let request = Arc::new(request.unwrap());
    let reply = merge(request.clone(), vec![node.execute(&request, |_| {}).unwrap()]).unwrap();
    assert_eq!(reply[reply.len() - 2..], ["approximate_vector_fields", "b"]);
}

#[test]
fn it_takes_fewer_steps_unless_the_query_asks_for_an_exact_search() {
    let mut rng = Rng::with_seed(4);
    let (mut node, vector) = (node_with("COSINE", clustered, &mut rng), clustered(&mut rng));
    (DOCUMENTS..4 * DOCUMENTS).for_each(|number| put(&mut node, number, &clustered(&mut rng)));
    let mut steps = |field: &str| {
        let (query, mut steps) = (format!("*=>[KNN 100 @{field}]"), 0);
        let reply = node.search(&query, "LIMIT 0 1", &blob(&vector), |_| steps += 1);
        assert_eq!(reply.expect(&query)[0], "100");
        steps
    };
    let (exact, quick) = (steps("exact $v"), steps("quick $v"));
    assert!(quick < exact, "{quick} steps instead of {exact}");
    assert_eq!(steps("quick $v HYBRID_POLICY ADHOC_BF"), exact);
}
