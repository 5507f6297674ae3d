//! Scores documents by the words of a query. Other conditions only filter.

use super::matching::{frequency, matches};
use super::plan::{Plan, Word};
use super::view::{Candidate, View};
use crate::index::record::TextBody;
use crate::index::{FieldIndex, Index};
use crate::request::Scorer;

/// How slowly BM25 saturates with the frequency of a word.
const K1: f64 = 1.2;
/// How much BM25 penalises long documents.
const B: f64 = 0.75;
/// The same for the scorer that is named BM25, which uses only the average length.
const LEGACY_B: f64 = 0.5;

/// The statistics of all shards. They are gathered first, so that scores are comparable.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Corpus {
    pub documents: f64,
    /// In all lengths, a word counts with the weight of its field.
    pub words: f64,
    /// For each word of the query. A document counts once for each field and form that has it.
    pub postings: Vec<f64>,
}

impl Corpus {
    pub(super) fn add(&mut self, index: &Index, postings: &[usize]) {
        self.documents += index.len() as f64;
        for field in index.fields() {
            if let FieldIndex::Text { total_words, weight, .. } = field {
                self.words += weight * *total_words as f64;
            }
        }
        self.add_postings(postings.iter().map(|it| *it as f64));
    }

    fn add_postings(&mut self, postings: impl ExactSizeIterator<Item = f64>) {
        self.postings.resize(postings.len(), 0.0);
        self.postings.iter_mut().zip(postings).for_each(|(sum, more)| *sum += more);
    }

    /// Adds a part of the statistics of another node.
    pub(crate) fn merge(&mut self, other: &Corpus, part: f64) {
        self.documents += other.documents * part;
        self.words += other.words * part;
        self.add_postings(other.postings.iter().map(|it| it * part));
    }

    pub(super) fn scoring(&self, scorer: Scorer) -> Scoring {
        let documents = self.documents.max(1.0);
        let idf = self.postings.iter().map(|postings| {
            let containing = postings.clamp(1.0, documents);
            match scorer {
                Scorer::Bm25Std => ((documents - containing + 0.5) / (containing + 0.5)).ln_1p(),
                Scorer::Bm25 | Scorer::TfIdf => (1.0 + documents / containing).log2().floor(),
            }
        });
        Scoring { scorer, idf: idf.collect(), average_words: self.words.max(1.0) / documents }
    }
}

pub(super) struct Scoring {
    scorer: Scorer,
    /// The inverse document frequency of each word of the query.
    idf: Vec<f64>,
    average_words: f64,
}

impl Scoring {
    /// The score of a document that matches. It is never NaN.
    pub(super) fn score(&self, view: &View<'_>, plan: &Plan<'_>, candidate: &Candidate<'_>) -> f64 {
        let (mut words, mut top_frequency) = (0.0, f64::MIN_POSITIVE);
        for (id, field) in view.index.fields().iter().enumerate() {
            if let FieldIndex::Text { weight, .. } = field {
                let body = TextBody::of(candidate.record.body(id));
                words += weight * f64::from(body.words);
                top_frequency = top_frequency.max(weight * f64::from(body.top_frequency));
            }
        }
        let score_word = |word: &Word<'_>| {
            let count = frequency(view, word, candidate)?;
            let divisor = match self.scorer {
                Scorer::TfIdf => top_frequency,
                Scorer::Bm25 => count + K1 * (1.0 - LEGACY_B + LEGACY_B * self.average_words),
                Scorer::Bm25Std => {
                    (count + K1 * (1.0 - B + B * words / self.average_words)) / (K1 + 1.0)
                }
            };
            Some(self.idf.get(word.position)? * count / divisor)
        };
        let score = sum(plan, &score_word, &|filter| matches(view, filter, candidate));
        (score.unwrap_or(0.0) * view.request.definition.score).max(0.0)
    }
}

/// Adds the scores of the words in the parts that match. Returns `None` if the plan does not.
fn sum(
    plan: &Plan<'_>,
    score_word: &impl Fn(&Word<'_>) -> Option<f64>,
    is_match: &impl Fn(&Plan<'_>) -> bool,
) -> Option<f64> {
    let part = |inner| sum(inner, score_word, is_match);
    match plan {
        Plan::And(all) => all.iter().map(part).sum(),
        Plan::Or(any) => any.iter().filter_map(part).reduce(|a, b| a + b),
        Plan::Optional(inner) => part(inner).or(Some(0.0)),
        Plan::Weight(weight, inner) => Some(weight * part(inner)?),
        Plan::Word(word) => score_word(word),
        _ if !is_match(plan) => None,
        Plan::Phrase(words, _) => words.iter().map(score_word).sum(),
        _ => Some(0.0),
    }
}
