//! Random conditions, each as the text of a query and as a function.

use fastrand::Rng;

use crate::documents::{Document, Schema, WORDS, point, several, tag};

pub(crate) struct Condition {
    pub text: String,
    pub holds: Box<dyn Fn(&Document) -> bool>,
}

fn condition(text: String, holds: impl Fn(&Document) -> bool + 'static) -> Condition {
    Condition { text, holds: Box::new(holds) }
}

pub(crate) fn tree(rng: &mut Rng, schema: Schema, vector: &[f64], depth: u8) -> Condition {
    if depth == 0 || rng.u8(..3) == 0 {
        return if rng.u8(..3) == 0 { text(rng) } else { filter(rng, schema, vector) };
    }
    let [a, b] = [(); 2].map(|()| tree(rng, schema, vector, depth - 1));
    let (left, right, a, b) = (a.text, b.text, a.holds, b.holds);
    match rng.u8(..7) {
        0 | 1 => condition(format!("({left}) ({right})"), move |it| a(it) && b(it)),
        2 | 3 => condition(format!("({left})|({right})"), move |it| a(it) || b(it)),
        4 | 5 => condition(format!("-({left})"), move |it| !a(it)),
        _ => condition(format!("({left}) ~({right})"), a),
    }
}

pub(crate) fn range(rng: &mut Rng, schema: Schema, vector: &[f64]) -> Condition {
    let vector = vector.to_vec();
    let radius = schema.distance(&schema.document(rng, 0), &vector).unwrap_or(0.0).max(0.0);
    condition(format!("@vec:[VECTOR_RANGE {radius} $v]"), move |it| {
        schema.distance(it, &vector).is_some_and(|distance| distance <= radius)
    })
}

fn filter(rng: &mut Rng, schema: Schema, vector: &[f64]) -> Condition {
    match rng.u8(..8) {
        0 | 1 => {
            let tags = several(rng, 3, tag);
            let text = format!("@tag:{{\"{}\"}}", tags.join("\"|\""));
            condition(text, move |it| it.tags.iter().any(|tag| tags.contains(tag)))
        }
        2 => {
            let prefix = ["ta", "tag1", "tag12"][rng.usize(..3)];
            condition(format!("@tag:{{{prefix}*}}"), move |it| {
                it.tags.iter().any(|tag| tag.starts_with(prefix))
            })
        }
        3 => condition("ismissing(@tag)".into(), |it| it.tags.is_empty()),
        4 | 5 => {
            let (min, max) = (rng.i32(-22..5), rng.i32(-5..22));
            condition(format!("@n:[{min} ({max}]"), move |it| {
                it.numbers.iter().any(|number| (min..max).contains(number))
            })
        }
        6 => {
            let (centre, km) = (point(rng), rng.u16(1..12_000));
            condition(format!("@geo:[{} {} {km} km]", centre.0, centre.1), move |it| {
                it.points.iter().any(|point| kilometres(centre, *point) <= km.into())
            })
        }
        _ => range(rng, schema, vector),
    }
}

/// By the spherical law of cosines.
fn kilometres(a: (i32, i32), b: (i32, i32)) -> f64 {
    let [across, a, b] = [a.0 - b.0, a.1, b.1].map(|it| f64::from(it).to_radians());
    (a.sin() * b.sin() + a.cos() * b.cos() * across.cos()).clamp(-1.0, 1.0).acos() * 6372.797560856
}

fn text(rng: &mut Rng) -> Condition {
    let (scope, fields) = [("", 0..2), ("@t0:", 0..1), ("@t1:", 1..2)][rng.usize(..3)].clone();
    let (kind, pair) = (rng.u8(..6), [(); 2].map(|()| rng.usize(..WORDS.len())));
    let (word, stem) = WORDS[pair[0]];
    let text = match kind {
        0 => format!("{scope}\"{word} {}\"", WORDS[pair[1]].0),
        1 => format!("{scope}{stem}*"),
        2 => format!("{scope}*ng"),
        3 => format!("{scope}*ni*"),
        _ => format!("{scope}{word}"),
    };
    let occurs = move |field: usize, words: &[usize]| match kind {
        0 => words.windows(2).any(|it| it == pair),
        1 => words.iter().any(|it| WORDS[*it].0.starts_with(stem)),
        2 => words.iter().any(|it| WORDS[*it].0.ends_with("ng")),
        3 => words.iter().any(|it| WORDS[*it].0.contains("ni")),
        _ => words.iter().any(|it| WORDS[*it].0 == word || field == 0 && WORDS[*it].1 == stem),
    };
    condition(text, move |it| {
        fields.clone().any(|field| it.texts[field].iter().any(|words| occurs(field, words)))
    })
}
