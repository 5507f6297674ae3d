//! Arguments, one per line, as a definition, a search and an aggregation, and the same bytes as a
//! stored definition and as another node's result.

#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use search::{
    Content, Definition, Error, Execution, Index, Merge, Operation, Partial, PartialDecoder,
    Request, Shard, Writer,
};

const BYTES_MAX: usize = 1 << 20;
const SCHEMA: &str = "i ON JSON SCHEMA $.t AS t TEXT $.g AS g TAG INDEXEMPTY INDEXMISSING \
    $.n AS n NUMERIC $.l AS l GEO $.v AS v VECTOR FLAT 6 TYPE FLOAT16 DIM 2 DISTANCE_METRIC COSINE";
const DOCUMENTS: [&str; 3] = [
    r#"{"t":"red running shoes","g":"a,b","n":1.5,"l":"1,2","v":[1,2]}"#,
    r#"{"t":["red","hat"],"g":["","a"],"n":[3,-4],"v":[0,0]}"#,
    r#"{"t":null}"#,
];

static DEFINITION: LazyLock<Arc<Definition>> = LazyLock::new(|| {
    let args: Vec<_> = SCHEMA.split(' ').map(str::as_bytes).collect();
    Definition::parse(&args).expect("a valid schema").into()
});

fuzz_target!(|input: &[u8]| {
    let args: Vec<_> = input.split(|&byte| byte == b'\n').collect();
    let round_trip = |new: Definition| assert_eq!(Definition::from_bytes(&new.to_bytes()), Ok(new));
    let outcomes = [
        Definition::parse(&args).map(round_trip),
        DEFINITION.altered(&args).map(round_trip),
        Definition::from_bytes(input).map(round_trip),
        decode(input).map(|partial| assert_eq!(encode(partial), input)),
        run(Operation::Search, &args, input.len().is_multiple_of(2)),
        run(Operation::Aggregate, &args, input.len().is_multiple_of(2)),
        run(Operation::Hybrid, &args, false),
        run(Operation::TagValues, &args, false),
    ];
    for error in outcomes.into_iter().filter_map(Result::err) {
        assert!(!error.to_string().contains(['\r', '\n']), "{error:?}");
    }
});

fn encode(mut partial: Partial) -> Vec<u8> {
    let mut out = Vec::new();
    partial.begin_encoding(&mut out);
    while partial.encode_step(&mut out) {}
    out
}

fn decode(bytes: &[u8]) -> Result<Partial, Error> {
    let (mut decoder, mut partial) = PartialDecoder::begin(bytes)?;
    while decoder.step(&mut partial)? {}
    Ok(partial)
}

fn run(operation: Operation, args: &[&[u8]], resp3: bool) -> Result<(), Error> {
    let request = Arc::new(Request::parse(operation, DEFINITION.clone(), args)?);
    let mut index = Index::new(DEFINITION.clone());
    for (key, text) in (0..).zip(DOCUMENTS) {
        index.put(&[key], 0, None, Content::Json(text.as_bytes()));
    }
    let mut execution = Execution::new(request.clone(), 1, BYTES_MAX);
    while execution.next_shard().is_some() {
        execution.step(&index, &Documents)?;
    }
    let partial = decode(&encode(execution.finish())).expect("a valid encoding");
    let mut merge = Merge::new(request, vec![partial], BYTES_MAX);
    let mut results = loop {
        if let Some(results) = merge.step()? {
            break results;
        }
    };
    let mut reply = Reply { missing: 1 };
    results.begin(usize::MAX, resp3, &mut reply);
    while results.write_next(&mut reply) {}
    assert_eq!((reply.missing, merge.bytes()), (0, 0));
    Ok(())
}

struct Documents;

impl Shard for Documents {
    fn now_ms(&self) -> u64 {
        0
    }

    fn covers(&self, _: u16) -> bool {
        true
    }

    fn read(&self, key: &[u8], visit: &mut dyn FnMut(Content<'_>)) {
        visit(Content::Json(DOCUMENTS[usize::from(key[0])].as_bytes()));
    }
}

/// Counts the values that a reply has announced but not yet written.
struct Reply {
    missing: usize,
}

impl Writer for Reply {
    fn array(&mut self, len: usize) {
        self.missing = self.missing.checked_sub(1).expect("an unfinished reply") + len;
    }

    fn map(&mut self, pairs: usize) {
        self.array(2 * pairs);
    }

    fn bulk(&mut self, _: &[u8]) {
        self.array(0);
    }

    fn simple(&mut self, _: &str) {
        self.array(0);
    }

    fn integer(&mut self, _: i64) {
        self.array(0);
    }

    fn double(&mut self, _: f64) {
        self.array(0);
    }

    fn null(&mut self) {
        self.array(0);
    }
}
