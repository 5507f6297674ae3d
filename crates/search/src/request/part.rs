//! What the client's node asks of another node beyond the client's arguments.
//!
//! It travels as one more parameter, whose name no query can contain. A node of 0.1.2 ignores that
//! and returns plain rows, and it gets such rows because it does not send the parameter.

use std::sync::Arc;

use super::{Operation, Request};
use crate::execution::Corpus;
use crate::partial::{Decoder, Encoder};
use crate::{Definition, Error, Partial};

const PARAMETER: [&[u8]; 3] = [b"PARAMS", b"2", b"part of a query"];

/// The work of one node for a request.
#[derive(Clone, Debug, Default)]
pub struct Part {
    /// Whether it only gathers the statistics of the query's words.
    pub(crate) only_counts: bool,
    /// The statistics of all nodes. Without them, the node scores by its own.
    pub(crate) corpus: Option<Corpus>,
}

impl Part {
    /// The first of two rounds for a request that [ranks by words](Request::ranks_by_words).
    pub fn counting() -> Part {
        Part { only_counts: true, corpus: None }
    }

    /// The second round, given the results of the first.
    pub fn scoring(counted: &[Partial]) -> Part {
        let add = |mut sum: Corpus, partial: &Partial| {
            sum.merge(partial.extras.as_ref()?.corpus.as_ref()?, 1.0);
            Some(sum)
        };
        Part { only_counts: false, corpus: counted.iter().try_fold(Corpus::default(), add) }
    }

    /// The arguments that follow those of the client.
    pub fn arguments(&self) -> [Vec<u8>; 4] {
        let mut value = vec![self.only_counts.into()];
        Encoder(&mut value).optional(self.corpus.as_ref(), Encoder::corpus);
        let [option, count, name] = PARAMETER.map(Vec::from);
        [option, count, name, value]
    }

    fn decode(value: &[u8]) -> Option<Part> {
        let (only_counts, rest) = value.split_first()?;
        Some(Part {
            only_counts: *only_counts == 1,
            corpus: Decoder(rest).optional(Decoder::corpus)?,
        })
    }
}

impl Request {
    /// Like [`Request::parse`], for the arguments that another node has sent.
    ///
    /// # Errors
    /// When they are invalid.
    pub fn parse_part(
        operation: Operation,
        definition: Arc<Definition>,
        args: &[&[u8]],
    ) -> Result<Request, Error> {
        let (args, part) = match args.split_last_chunk::<4>() {
            Some((own, [parameter @ .., value])) if *parameter == PARAMETER => {
                (own, Some(Part::decode(value).ok_or(Error::Damaged)?))
            }
            _ => (args, None),
        };
        Ok(Request { part, ..Request::parse(operation, definition, args)? })
    }

    /// Whether its scores depend on how common words are in the whole database.
    pub fn ranks_by_words(&self) -> bool {
        self.scorer.is_some() && self.query.is_ranked()
    }
}
