//! Combines the two rankings of FT.HYBRID into one.

use std::collections::BTreeMap;

use crate::partial::Row;
use crate::rows::Rows;
use crate::schema::Metric;
use crate::value::Value;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Method {
    /// Each ranking adds 1 / (`constant` + rank), where the best has rank 1.
    ReciprocalRank { constant: f64 },
    /// A weighted sum of the score and the similarity.
    Linear { weights: [f64; 2] },
}

/// Each pair has the entry for the text first, and then that for the vector.
#[derive(Debug)]
pub(crate) struct Fusion {
    pub method: Method,
    pub metric: Metric,
    /// The length of each ranking.
    pub windows: [usize; 2],
    /// The columns that receive the score of each ranking, …
    pub columns: [Option<usize>; 2],
    /// … and the combined score.
    pub combined: Vec<usize>,
}

impl Fusion {
    /// Takes the best rows of each node for both rankings. Those for the vector have a sort value.
    pub(crate) fn fuse(&self, nodes: Vec<Rows>) -> Rows {
        let rows = nodes.into_iter().flat_map(|mut rows| std::iter::from_fn(move || rows.pop()));
        let (mut by_text, mut by_vector): (Vec<_>, Vec<_>) = rows.partition(|it| it.sort.is_null());
        by_text.sort_by(|a, b| b.score.total_cmp(&a.score).then_with(|| a.key.cmp(&b.key)));
        by_vector.sort_by(|a, b| a.distance.total_cmp(&b.distance).then_with(|| a.key.cmp(&b.key)));
        let mut fused: BTreeMap<Vec<u8>, Row> = BTreeMap::new();
        for (side, ranking) in [by_text, by_vector].into_iter().enumerate() {
            for (row, rank) in ranking.into_iter().take(self.windows[side]).zip(1..) {
                let own = if side == 0 { row.score } else { self.similarity(row.distance) };
                let row = fused.entry(row.key.clone()).or_insert(Row { score: 0.0, ..row });
                row.score += match self.method {
                    Method::ReciprocalRank { constant } => (constant + f64::from(rank)).recip(),
                    Method::Linear { weights } => weights[side] * own,
                };
                self.columns[side].into_iter().for_each(|at| row.set(at, Value::Number(own)));
                self.combined.iter().for_each(|at| row.set(*at, Value::Number(row.score)));
            }
        }
        let mut rows = Rows::default();
        fused.into_values().for_each(|row| rows.push(row));
        rows
    }

    /// It is 1 for equal vectors, and falls with the distance.
    fn similarity(&self, distance: f64) -> f64 {
        match self.metric {
            Metric::Cosine | Metric::InnerProduct => 1.0 - distance / 2.0,
            Metric::L2 => (1.0 + distance).recip(),
        }
    }
}
