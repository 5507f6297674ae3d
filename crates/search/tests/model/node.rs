//! Shards with their values and indexes, and a client that searches them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use search::{
    Content, Definition, Error, Execution, HashFields, Index, IndexCursor, Merge, Operation,
    Partial, PartialDecoder, Request, Shard, Writer,
};
use values::Compactor;

pub(crate) const SHARDS: usize = 3;
pub(crate) const GROUPS: u16 = 8;
/// The node is only a replica of this group.
pub(crate) const FOREIGN_GROUP: u16 = 7;

pub(crate) struct Hash(pub Vec<(&'static str, Vec<u8>)>);

impl HashFields for Hash {
    fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.0.iter().find(|it| it.0.as_bytes() == name).map(|it| &it.1[..])
    }

    fn for_each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        self.0.iter().for_each(|(name, value)| visit(name.as_bytes(), value));
    }
}

pub(crate) enum Stored {
    Hash(Hash),
    Json(String),
}

impl Stored {
    pub(crate) fn content(&self) -> Content<'_> {
        match self {
            Stored::Hash(hash) => Content::Hash(hash),
            Stored::Json(text) => Content::Json(text.as_bytes()),
        }
    }
}

/// The words of a reply, without its structure.
#[derive(Default)]
struct Reply(Vec<String>);

impl Writer for Reply {
    fn array(&mut self, _: usize) {}
    fn map(&mut self, _: usize) {}
    fn bulk(&mut self, bytes: &[u8]) {
        self.simple(&String::from_utf8_lossy(bytes));
    }
    fn simple(&mut self, text: &str) {
        self.0.push(text.into());
    }
    fn integer(&mut self, number: i64) {
        self.0.push(number.to_string());
    }
    fn double(&mut self, number: f64) {
        self.0.push(number.to_string());
    }
    fn null(&mut self) {
        self.simple("null");
    }
}

pub(crate) fn define(options: &str) -> Arc<Definition> {
    let words = ["index"].into_iter().chain(options.split_whitespace());
    Arc::new(Definition::parse(&words.map(str::as_bytes).collect::<Vec<_>>()).expect(options))
}

pub(crate) struct Node {
    pub indexes: Vec<Index>,
    cursors: [IndexCursor; SHARDS],
    values: BTreeMap<Vec<u8>, Stored>,
    pub now_ms: u64,
    pub reads: Cell<usize>,
    pub bytes_max: usize,
}

impl Shard for Node {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn covers(&self, group: u16) -> bool {
        group != FOREIGN_GROUP
    }

    fn read(&self, key: &[u8], visit: &mut dyn FnMut(Content<'_>)) {
        self.reads.set(self.reads.get() + 1);
        // Removed values are kept, so that only the index keeps them out of the results.
        visit(self.values[key].content());
    }
}

impl Node {
    pub(crate) fn new(options: &str) -> Node {
        let indexes = (0..SHARDS).map(|_| Index::new(define(options))).collect();
        let (cursors, values) = Default::default();
        Node { indexes, cursors, values, now_ms: 0, reads: 0.into(), bytes_max: usize::MAX }
    }

    pub(crate) fn index(&mut self, group: u16) -> &mut Index {
        &mut self.indexes[usize::from(group) % SHARDS]
    }

    pub(crate) fn put(&mut self, key: &str, group: u16, deadline: Option<u64>, value: Stored) {
        self.index(group).put(key.as_bytes(), group, deadline, value.content());
        self.values.insert(key.into(), value);
    }

    /// Moves the next allocations of every shard's index.
    pub(crate) fn compact_step(&mut self) {
        for (index, cursor) in self.indexes.iter_mut().zip(&mut self.cursors) {
            _ = index.compact(cursor, &mut Compactor::moving_everything());
        }
    }

    /// Runs FT.SEARCH with `vector` as the parameter `$v`, and calls `between` after each step.
    pub(crate) fn search(
        &mut self,
        query: &str,
        options: &str,
        vector: &[u8],
        mut between: impl FnMut(&mut Node),
    ) -> Result<Vec<String>, Error> {
        let options = format!("{options} DIALECT 2 PARAMS 2 v");
        let words = [query].into_iter().chain(options.split_whitespace());
        let args: Vec<_> = words.map(str::as_bytes).chain([vector]).collect();
        let definition = self.indexes[0].definition().clone();
        let request = Arc::new(Request::parse(Operation::Search, definition, &args)?);
        let partial = self.execute(&request, &mut between)?;
        merge(request, vec![partial])
    }

    /// Returns the result as another node receives it.
    pub(crate) fn execute(
        &mut self,
        request: &Arc<Request>,
        mut between: impl FnMut(&mut Node),
    ) -> Result<Partial, Error> {
        let mut execution = Execution::new(request.clone(), SHARDS, self.bytes_max);
        while let Some(shard) = execution.next_shard() {
            execution.step(&self.indexes[shard], self)?;
            between(self);
        }
        let (mut partial, mut bytes) = (execution.finish(), Vec::new());
        partial.begin_encoding(&mut bytes);
        while partial.encode_step(&mut bytes) {}
        let (mut decoder, mut partial) = PartialDecoder::begin(&bytes)?;
        while decoder.step(&mut partial)? {}
        Ok(partial)
    }
}

pub(crate) fn merge(request: Arc<Request>, partials: Vec<Partial>) -> Result<Vec<String>, Error> {
    let mut merge = Merge::new(request, partials, usize::MAX);
    let mut results = loop {
        if let Some(results) = merge.step()? {
            break results;
        }
    };
    let mut reply = Reply::default();
    results.begin(usize::MAX, false, &mut reply);
    while results.write_next(&mut reply) {}
    Ok(reply.0)
}
