//! Random schemas and documents, and their encoding as hashes and as JSON.

use fastrand::Rng;
use half::{bf16, f16};

use crate::node::{Hash, Stored};

/// Words with their English stems.
pub(crate) const WORDS: [(&str, &str); 8] = [
    ("run", "run"),
    ("runs", "run"),
    ("running", "run"),
    ("rung", "rung"),
    ("pony", "poni"),
    ("ponies", "poni"),
    ("crabs", "crab"),
    ("éclair", "éclair"),
];
const ELEMENTS: [&str; 6] = ["FLOAT16", "BFLOAT16", "FLOAT32", "FLOAT64", "INT8", "UINT8"];
const METRICS: [&str; 3] = ["COSINE", "IP", "L2"];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Schema {
    is_json: bool,
    element: &'static str,
    metric: &'static str,
    dimensions: usize,
}

/// A field without values is missing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Document {
    /// Identifies the write.
    pub version: usize,
    pub tags: Vec<String>,
    pub numbers: Vec<i32>,
    /// The values of the stemmed field `t0` and of the unstemmed `t1`, as positions in [`WORDS`].
    pub texts: [Vec<Vec<usize>>; 2],
    pub points: Vec<(i32, i32)>,
    pub vectors: Vec<Vec<f64>>,
    pub is_invalid: bool,
}

pub(crate) fn several<T>(rng: &mut Rng, max: usize, mut one: impl FnMut(&mut Rng) -> T) -> Vec<T> {
    (0..rng.usize(1..=max)).map(|_| one(rng)).collect()
}

fn optional<T>(rng: &mut Rng, max: usize, one: impl FnMut(&mut Rng) -> T) -> Vec<T> {
    if rng.u8(..8) == 0 { Vec::new() } else { several(rng, max, one) }
}

pub(crate) fn tag(rng: &mut Rng) -> String {
    match rng.u8(..10) {
        0 => String::new(),
        1..5 => format!("tag{}", rng.u8(..3)),
        _ => format!("tag{}", rng.u16(..9000)),
    }
}

pub(crate) fn point(rng: &mut Rng) -> (i32, i32) {
    (rng.i32(-180..=180), rng.i32(-85..=85))
}

impl Schema {
    /// The number of combinations of a source, an element type and a metric.
    pub(crate) const KINDS: usize = 2 * ELEMENTS.len() * METRICS.len();

    pub(crate) fn new(seed: usize) -> Schema {
        Schema {
            is_json: seed % 2 == 1,
            element: ELEMENTS[seed / 2 % 6],
            metric: METRICS[seed / 12 % 3],
            dimensions: [2, 3, 17, 1, 35][seed % 5],
        }
    }

    pub(crate) fn options(self) -> String {
        let Schema { is_json, element, metric, dimensions } = self;
        let (source, root) = if is_json { ("JSON", "$.") } else { ("HASH", "") };
        format!(
            "ON {source} SCHEMA {root}tag AS tag TAG INDEXEMPTY INDEXMISSING {root}t0 AS t0 TEXT
             {root}n AS n NUMERIC {root}t1 AS t1 TEXT NOSTEM WEIGHT 2 {root}geo AS geo GEO
             {root}version AS version NUMERIC NOINDEX
             {root}vec AS vec VECTOR FLAT 6 TYPE {element} DIM {dimensions}
             DISTANCE_METRIC {metric}"
        )
    }

    /// Every element type represents these exactly. Many are too close for codes to tell apart.
    pub(crate) fn vector(self, rng: &mut Rng) -> Vec<f64> {
        let wide = if self.element == "UINT8" { 0..256 } else { -128..128 };
        let range = [wide, 100..104, 0..2][rng.usize(..3)].clone();
        (0..self.dimensions).map(|_| rng.i32(range.clone()).into()).collect()
    }

    pub(crate) fn blob(self, vector: &[f64]) -> Vec<u8> {
        let encode = |&it: &f64| match self.element {
            "FLOAT16" => f16::from_f64(it).to_le_bytes().to_vec(),
            "BFLOAT16" => bf16::from_f64(it).to_le_bytes().to_vec(),
            "FLOAT32" => (it as f32).to_le_bytes().to_vec(),
            "FLOAT64" => it.to_le_bytes().to_vec(),
            _ => vec![it as i32 as u8],
        };
        vector.iter().flat_map(encode).collect()
    }

    pub(crate) fn distance(self, document: &Document, query: &[f64]) -> Option<f64> {
        let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f64>();
        let distances = document.vectors.iter().map(|it| match self.metric {
            "L2" => dot(it, it) + dot(query, query) - 2.0 * dot(it, query),
            "IP" => 1.0 - dot(it, query),
            _ => 1.0 - dot(it, query) / (dot(it, it) * dot(query, query)).sqrt().max(1.0),
        });
        let nearest = distances.reduce(f64::min)?;
        Some(if self.element == "FLOAT64" { nearest } else { f64::from(nearest as f32) })
    }

    pub(crate) fn document(self, rng: &mut Rng, version: usize) -> Document {
        let max = if self.is_json && rng.u8(..4) == 0 { 3 } else { 1 };
        let text = |rng: &mut Rng| several(rng, 4, |rng| rng.usize(..WORDS.len()));
        Document {
            version,
            tags: optional(rng, 3, tag),
            numbers: optional(rng, max, |rng| rng.i32(-20..20)),
            texts: [optional(rng, max, text), optional(rng, max, text)],
            points: optional(rng, max, point),
            vectors: optional(rng, max, |rng| self.vector(rng)),
            is_invalid: rng.u8(..20) == 0,
        }
    }

    pub(crate) fn encode(self, document: &Document) -> Stored {
        let string = |text: String| if self.is_json { format!("\"{text}\"") } else { text };
        let text = |words: &Vec<usize>| {
            let words: Vec<_> = words.iter().map(|it| WORDS[*it].0.to_uppercase()).collect();
            string(words.join([" ", ", the "][words.len() % 2]))
        };
        let mut fields: Vec<(_, Vec<_>)> = vec![
            ("n", document.numbers.iter().map(i32::to_string).collect()),
            ("geo", document.points.iter().map(|(x, y)| string(format!("{x},{y}"))).collect()),
            ("tag", document.tags.iter().map(|it| string(it.to_uppercase())).collect()),
            ("t0", document.texts[0].iter().map(text).collect()),
            ("t1", document.texts[1].iter().map(text).collect()),
            ("vec", document.vectors.iter().map(|it| format!("{it:?}").replace(' ', "")).collect()),
            ("version", vec![document.version.to_string()]),
        ];
        if document.is_invalid {
            fields[document.version % 2].1 = vec![string("invalid".into())];
        }
        fields.retain(|it| !it.1.is_empty());
        if self.is_json {
            let members = fields.iter().map(|(name, values)| match &values[..] {
                [only] => format!("\"{name}\":{only}"),
                _ => format!("\"{name}\":[{}]", values.join(",")),
            });
            return Stored::Json(format!("{{{}}}", members.collect::<Vec<_>>().join(",")));
        }
        let fields = fields.into_iter().map(|(name, values)| match name {
            "vec" => (name, self.blob(&document.vectors[0])),
            _ => (name, values.join(", ").into_bytes()),
        });
        Stored::Hash(Hash(fields.collect()))
    }
}
