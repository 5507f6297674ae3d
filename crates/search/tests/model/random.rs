//! Runs random queries, with and without writes between their steps.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use search::Index;

use crate::conditions::{Condition, range, tree};
use crate::documents::{Document, Schema};
use crate::node::{FOREIGN_GROUP, GROUPS, Node, SHARDS};

struct Model {
    rng: Rng,
    schema: Schema,
    keys: u16,
    /// Whether a step of compaction follows each step of a query.
    compacts: bool,
    /// Every document that was ever written, by version.
    versions: Vec<Document>,
    /// The version and deadline of each key.
    current: BTreeMap<u16, (usize, Option<u64>)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Order {
    Score,
    Number { sign: f64 },
    Distance { sign: f64 },
    Nearest,
}

struct Search {
    condition: Condition,
    vector: Vec<f64>,
    order: Order,
    count: usize,
}

/// The version and the sort value of each matching key. The lowest value comes first.
type Matches = BTreeMap<u16, (usize, f64)>;

impl Search {
    fn random(rng: &mut Rng, schema: Schema) -> Search {
        let (vector, sign) = (schema.vector(rng), if rng.bool() { 1.0 } else { -1.0 });
        let orders =
            [Order::Score, Order::Number { sign }, Order::Distance { sign }, Order::Nearest];
        let order = orders[rng.usize(..orders.len())];
        let condition = match order {
            Order::Distance { .. } => range(rng, schema, &vector),
            _ => tree(rng, schema, &vector, 3),
        };
        Search { condition, vector, order, count: [1, 3, 10, 40, 3000][rng.usize(..5)] }
    }

    fn arguments(&self) -> (String, String) {
        let (text, count) = (&self.condition.text, self.count);
        let by = |name, sign| format!("SORTBY {name} {}", if sign < 0.0 { "DESC" } else { "ASC" });
        let (query, sort) = match self.order {
            Order::Score => (text.clone(), String::new()),
            Order::Number { sign } => (text.clone(), by("n", sign)),
            Order::Distance { sign } => {
                (format!("{text}=>{{$YIELD_DISTANCE_AS: d}}"), by("d", sign))
            }
            Order::Nearest => (format!("({text})=>[KNN {count} @vec $v AS d]"), by("d", 1.0)),
        };
        (query, format!("{sort} RETURN 1 version LIMIT 0 {count}"))
    }
}

impl Model {
    fn put(&mut self, node: &mut Node, key: u16, deadline: Option<u64>) {
        let version = self.versions.len();
        let mut new = self.schema.document(&mut self.rng, version);
        if let Some((old, _)) = self.current.insert(key, (version, deadline)) {
            let old = self.versions[old].clone();
            new = match self.rng.u8(..4) {
                0 => Document { version, ..old },
                1 => Document { tags: old.tags, texts: old.texts, points: old.points, ..new },
                _ => new,
            };
        }
        node.put(&format!("{key:05}"), key % GROUPS, deadline, self.schema.encode(&new));
        self.versions.push(new);
    }

    fn write(&mut self, node: &mut Node, key: u16) {
        let (name, group) = (format!("{key:05}"), key % GROUPS);
        let deadline = (self.rng.u8(..4) == 0).then(|| node.now_ms + self.rng.u64(..5));
        match self.rng.u16(..200) {
            0 if self.keys < 1000 => {
                let shard = |key: u16| usize::from(key % GROUPS) % SHARDS;
                *node.index(group) = Index::new(node.index(group).definition().clone());
                self.current.retain(|it, _| shard(*it) != shard(key));
            }
            1..3 if self.keys < 1000 || group == 0 => {
                node.index(group).clear_group(group);
                self.current.retain(|it, _| it % GROUPS != group);
            }
            3..8 => _ = node.index(group).sweep(),
            8..15 => node.now_ms += 1,
            15..30 => {
                node.index(group).set_deadline(name.as_bytes(), deadline);
                self.current.entry(key).and_modify(|it| it.1 = deadline);
            }
            30..70 => {
                node.index(group).remove(name.as_bytes());
                self.current.remove(&key);
            }
            _ => self.put(node, key, deadline),
        }
    }

    /// The sort value of a document, if it matches.
    fn evaluate(&self, search: &Search, version: usize) -> Option<f64> {
        let document = &self.versions[version];
        match search.order {
            _ if document.is_invalid || !(search.condition.holds)(document) => None,
            Order::Score => Some(0.0),
            Order::Number { sign } => {
                Some(document.numbers.first().map_or(f64::INFINITY, |it| sign * f64::from(*it)))
            }
            Order::Distance { sign } => {
                Some(sign * self.schema.distance(document, &search.vector)?)
            }
            Order::Nearest => self.schema.distance(document, &search.vector),
        }
    }

    fn scan(&self, search: &Search, now_ms: u64) -> Matches {
        let visible = self.current.iter().filter(|(key, (_, deadline))| {
            *key % GROUPS != FOREIGN_GROUP && deadline.is_none_or(|it| it > now_ms)
        });
        visible.filter_map(|(key, it)| Some((*key, (it.0, self.evaluate(search, it.0)?)))).collect()
    }

    fn check(&mut self, node: &mut Node, has_writes: bool, context: &str) {
        let search = Search::random(&mut self.rng, self.schema);
        let (query, options) = search.arguments();
        let context = format!("{context}, {:?}: {query} {options}", self.schema);
        // The keys that match throughout, with their worst sort values.
        let mut stable = self.scan(&search, node.now_ms);
        let mut seen: BTreeSet<_> = stable.iter().map(|(key, it)| (*key, it.0)).collect();
        let mut winners: Vec<_> = stable.keys().copied().collect();
        winners.sort_by(|a, b| stable[a].1.total_cmp(&stable[b].1));
        winners.truncate(search.count + 1);

        let reply = node.search(&query, &options, &self.schema.blob(&search.vector), |node| {
            if self.compacts {
                node.compact_step();
            }
            // Each write costs a scan, so there are fewer per step in a large index.
            if !has_writes || self.rng.u16(..self.keys) > 1000 {
                return;
            }
            let winner = self.rng.choice(&winners).copied().filter(|_| self.rng.bool());
            let key = winner.unwrap_or_else(|| self.rng.u16(..self.keys));
            self.write(node, key);
            let matches = self.scan(&search, node.now_ms);
            seen.extend(matches.iter().map(|(key, it)| (*key, it.0)));
            stable.retain(|key, _| matches.contains_key(key));
            stable.iter_mut().for_each(|(key, it)| it.1 = it.1.max(matches[key].1));
        });

        let reply = reply.expect(&context);
        let rows = reply[1..].chunks(3).map(|row| {
            let (key, version) = (row[0].parse().expect("key"), row[2].parse().expect("version"));
            assert!(seen.contains(&(key, version)), "{key} never matched; {context}");
            (self.evaluate(&search, version).expect("it matched"), key)
        });
        let rows: Vec<(f64, u16)> = rows.collect();
        let keys: BTreeSet<_> = rows.iter().map(|it| it.1).collect();
        assert!(keys.len() == rows.len() && rows.len() <= search.count, "{rows:?}; {context}");
        let is_scored = search.order == Order::Score;
        assert!(is_scored || rows.is_sorted(), "{rows:?}; {context}");
        for (key, (_, worst)) in stable.iter().filter(|it| !keys.contains(it.0)) {
            let last = rows.get(search.count - 1);
            let is_beaten = last.is_some_and(|last| is_scored || *last < (*worst, *key));
            assert!(is_beaten, "{key} is missing; {context}");
        }
        let total: usize = reply[0].parse().expect("total");
        let cap = if search.order == Order::Nearest { search.count } else { usize::MAX };
        assert!((stable.len().min(cap)..=seen.len().min(cap)).contains(&total), "{context}");
    }
}

fn filled(seed: usize, keys: u16) -> (Model, Node) {
    let (rng, schema) = (Rng::with_seed(seed as u64), Schema::new(seed));
    let (versions, current) = Default::default();
    let mut model = Model { rng, schema, keys, compacts: false, versions, current };
    let mut node = Node::new(&schema.options());
    (0..keys).for_each(|key| model.put(&mut node, key, None));
    (model, node)
}

fn check_queries(model: &mut Model, node: &mut Node, seed: usize, queries: usize) {
    for query in 0..queries {
        model.check(node, query % 2 == 1, &format!("seed {seed}, query {query}"));
        for _ in 0..20 {
            let key = model.rng.u16(..model.keys);
            model.write(node, key);
        }
    }
}

fn run(seed: usize, keys: u16, queries: usize) {
    let (mut model, mut node) = filled(seed, keys);
    check_queries(&mut model, &mut node, seed, queries);
}

/// The share of the cases that this run covers.
fn scaled(cases: usize) -> usize {
    let percent = std::env::var("CRABCACHE_TEST_PERCENT").ok().and_then(|it| it.parse().ok());
    cases * percent.unwrap_or(10) / 100
}

#[test]
fn small_indexes_agree_with_a_scan() {
    (0..Schema::KINDS).for_each(|seed| run(seed, 120, scaled(60)));
}

#[test]
fn indexes_that_take_many_steps_agree_with_a_scan() {
    (0..2).for_each(|seed| run(seed, 12_000, scaled(20)));
}

#[test]
fn compaction_between_the_steps_of_queries_and_writes_preserves_all_answers() {
    let sizes = [(300, 50), (300, 10), (900, 70), (900, 30), (4000, 60), (4000, 8)];
    for (seed, (keys, kept_percent)) in sizes.into_iter().enumerate() {
        let (mut model, mut node) = filled(seed, keys);
        model.compacts = true;
        model.current.retain(|key, _| {
            let is_kept = model.rng.u8(..100) < kept_percent;
            if !is_kept {
                node.index(key % GROUPS).remove(format!("{key:05}").as_bytes());
            }
            is_kept
        });
        check_queries(&mut model, &mut node, seed, scaled(200));
    }
}
