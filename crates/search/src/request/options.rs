//! Parses what all requests have in common.

use std::sync::Arc;

use super::{Operation, Order, Output, Part, Projection, Request, Scorer};
use crate::arguments::{Arguments, bad, keyword, unknown, unsupported};
use crate::error::{Error, excerpt};
use crate::limits::KEYS_PER_NODE_MAX;
use crate::pipeline::{SortKey, Stage};
use crate::query::{self, Context, Query};
use crate::schema::Definition;

impl Request {
    /// Parses the arguments that follow the name of the index.
    ///
    /// # Errors
    /// When they are invalid, exceed a limit, or ask for a feature that is not supported.
    pub fn parse(
        operation: Operation,
        definition: Arc<Definition>,
        args: &[&[u8]],
    ) -> Result<Request, Error> {
        let mut request = Request::new(operation, Arc::clone(&definition));
        request.bytes = Request::argument_bytes(args);
        let context = Context::new(&definition);
        let common = CommonOptions { context, scorer: Scorer::Bm25Std, timeout_ms: 0 };
        match operation {
            Operation::Search => super::search::parse(&mut request, common, Arguments(args))?,
            Operation::Aggregate => super::aggregate::parse(&mut request, common, Arguments(args))?,
            Operation::Hybrid => super::hybrid::parse(&mut request, common, Arguments(args))?,
            Operation::TagValues => super::aggregate::tag_values(&mut request, Arguments(args))?,
            Operation::Info => {}
            Operation::Keys => request.keep = KEYS_PER_NODE_MAX,
        }
        request.bytes += request.output.stages.iter().map(Stage::bytes).sum::<usize>();
        Ok(request)
    }

    pub(super) fn new(operation: Operation, definition: Arc<Definition>) -> Request {
        Request {
            operation,
            definition,
            query: Query::All,
            probes: Vec::new(),
            knn: None,
            scorer: None,
            order: Order::Key,
            keep: 0,
            projection: Projection::default(),
            output: Output::default(),
            reduced_stage: None,
            highlight: None,
            hybrid: None,
            part: Some(Part::default()),
            timeout_ms: None,
            cursor: None,
            bytes: 0,
        }
    }

    /// The part of [`Request::bytes`] that is known before parsing. The rest has fixed limits.
    pub fn argument_bytes(args: &[&[u8]]) -> usize {
        args.iter().map(|word| size_of::<Vec<u8>>() + word.len()).sum()
    }

    /// Has each node select its first `keep` rows in an order, and merges them in the same order.
    /// With KNN, that order is always the distance.
    pub(super) fn select(&mut self, order: Order, keep: usize) {
        (self.order, self.keep) = (order, keep);
        let mut keys = sort_keys(order);
        if let Some(knn) = self.knn {
            self.order = Order::Distance { probe: knn.probe, descending: false };
            self.keep = keep.min(knn.k);
            keys = [(SortKey::Distance, false), (SortKey::Key, false)].into();
        }
        self.output.stages.insert(0, Stage::Sort { keys, keep: self.keep });
    }
}

pub(super) fn sort_keys(order: Order) -> Arc<[(SortKey, bool)]> {
    let first = match order {
        Order::Key => return [(SortKey::Key, false)].into(),
        Order::Score => (SortKey::Score, true),
        Order::Field { descending, .. } | Order::Distance { descending, .. } => {
            (SortKey::SortBy, descending)
        }
    };
    [first, (SortKey::Key, false)].into()
}

/// The options of all queries.
pub(super) struct CommonOptions<'a> {
    pub context: Context<'a>,
    pub scorer: Scorer,
    timeout_ms: u64,
}

impl<'a> CommonOptions<'a> {
    /// Reads the option that begins with `word`.
    pub(super) fn read(&mut self, word: &[u8], args: &mut Arguments<'a>) -> Result<(), Error> {
        let option = &*keyword(word);
        match option {
            "VERBATIM" => self.context.verbatim = true,
            "LANGUAGE" => self.context.language = args.language()?,
            "TIMEOUT" => self.timeout_ms = args.count(option)? as u64,
            "DIALECT" => match args.count(option)? {
                dialect @ (1 | 2) => self.context.is_dialect_1 = dialect == 1,
                dialect => return Err(Error::unsupported(format!("DIALECT {dialect}"))),
            },
            "SCORER" => {
                let name = args.value(option)?;
                self.scorer = match &*keyword(name) {
                    "BM25STD" => Scorer::Bm25Std,
                    "BM25" => Scorer::Bm25,
                    "TFIDF" => Scorer::TfIdf,
                    _ => return Err(unsupported(option, name)),
                };
            }
            "PARAMS" => {
                let (pairs, []) = args.list(option)?.as_chunks() else {
                    return Err(bad(option, "expected pairs of a name and a value"));
                };
                for &[name, value] in pairs {
                    if self.context.parameters.insert(name, value).is_some() {
                        return Err(bad(option, &format!("`{}` is given twice", excerpt(name))));
                    }
                }
            }
            // The total is always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            "HIGHLIGHT" | "SUMMARIZE" | "SLOP" | "INORDER" | "EXPANDER" | "EXPLAINSCORE"
            | "PAYLOAD" | "WITHPAYLOADS" | "FORMAT" => return Err(Error::unsupported(option)),
            _ => return Err(unknown(word)),
        }
        Ok(())
    }

    /// Parses the query, which is possible only once all options are known.
    pub(super) fn apply(&self, text: &[u8], request: &mut Request) -> Result<(), Error> {
        let parsed = query::parse(text, &self.context)?;
        (request.query, request.probes, request.knn) = (parsed.query, parsed.probes, parsed.knn);
        request.bytes += parsed.bytes;
        request.timeout_ms = Some(self.timeout_ms).filter(|&ms| ms > 0);
        Ok(())
    }
}

/// A property's name without its optional `@`.
pub(super) fn property(word: &[u8]) -> &[u8] {
    word.strip_prefix(b"@").unwrap_or(word)
}
