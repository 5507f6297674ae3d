//! Writes the reply of FT.INFO. Libraries rebuild schemas from it, partly by position.

use super::{Writer, entry};
use crate::partial::{LastFailure, Statistics};
use crate::schema::{Definition, Field, FieldKind};
use crate::text::StopWords;

/// The cursors of a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct CursorCounts {
    /// Those that wait for their clients.
    pub idle: usize,
    /// Those and the ones that are being read.
    pub total: usize,
    /// The most that there may be.
    pub capacity: usize,
    /// The idle ones of the index.
    pub of_index: usize,
}

/// What FT.INFO reports beside the definition and the number of documents.
#[derive(Debug)]
pub(crate) struct Report {
    pub statistics: Statistics,
    failure: Option<LastFailure>,
    pub cursors: CursorCounts,
}

impl Report {
    pub(crate) fn new(statistics: Statistics, failure: Option<LastFailure>) -> Report {
        Report { statistics, failure, cursors: CursorCounts::default() }
    }
}

/// The figures of Redis's garbage collector, which this index does not need.
const GC_FIGURES: [&str; 7] = [
    "bytes_collected",
    "total_ms_run",
    "total_cycles",
    "average_cycle_time_ms",
    "last_run_time_ms",
    "gc_numeric_trees_missed",
    "gc_blocks_denied",
];

enum Figure {
    Integer(u64),
    Double(f64),
}

/// In the order that node-redis 4 expects. The zeros stand for structures that only Redis has.
fn figures(documents: u64, statistics: Statistics) -> [(&'static str, Figure); 18] {
    use Figure::{Double, Integer};
    let Statistics { terms, records, failures, bytes, vector_bytes, backlog } = statistics;
    let per = |amount: u64, count: u64| if count == 0 { 0.0 } else { amount as f64 / count as f64 };
    let inverted_bytes = bytes.saturating_sub(vector_bytes);
    [
        ("num_docs", Integer(documents)),
        ("max_doc_id", Integer(documents)),
        ("num_terms", Integer(terms)),
        ("num_records", Integer(records)),
        ("inverted_sz_mb", Double(mebibytes(inverted_bytes))),
        ("vector_index_sz_mb", Double(mebibytes(vector_bytes))),
        ("total_inverted_index_blocks", Integer(0)),
        ("offset_vectors_sz_mb", Double(0.0)),
        ("doc_table_size_mb", Double(0.0)),
        ("sortable_values_size_mb", Double(0.0)),
        ("key_table_size_mb", Double(0.0)),
        ("records_per_doc_avg", Double(per(records, documents))),
        ("bytes_per_record_avg", Double(per(inverted_bytes, records))),
        ("offsets_per_term_avg", Double(0.0)),
        ("offset_bits_per_record_avg", Double(0.0)),
        ("hash_indexing_failures", Integer(failures)),
        ("indexing", Integer((backlog > 0.0).into())),
        ("percent_indexed", Double(1.0 - backlog)),
    ]
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

pub(super) fn write(
    definition: &Definition,
    documents: u64,
    Report { statistics, failure, cursors }: &Report,
    resp3: bool,
    out: &mut dyn Writer,
) {
    let figures = figures(documents, *statistics);
    let has_stop_words = matches!(definition.stop_words, StopWords::Custom(_));
    let is_approximate =
        |field: &&Field| matches!(field.kind, FieldKind::Vector(it) if it.is_approximate());
    let approximate: Vec<_> =
        definition.fields.iter().filter(is_approximate).map(|field| field.name.clone()).collect();
    out.map(8 + figures.len() + usize::from(has_stop_words) + approximate.len().min(1));
    entry(out, "index_name").bulk(definition.name());
    entry(out, "index_options").array(0);
    let has_language = definition.has_language();
    entry(out, "index_definition").map(3 + usize::from(has_language));
    entry(out, "key_type").simple(definition.source().name());
    write_list(definition.prefixes(), entry(out, "prefixes"));
    if has_language {
        entry(out, "default_language").simple(definition.language.name());
    }
    entry(out, "default_score").double(definition.score);
    entry(out, "attributes").array(definition.fields.len());
    definition.fields.iter().for_each(|field| write_field(field, resp3, out));
    for (name, figure) in figures {
        match figure {
            Figure::Integer(integer) => entry(out, name).integer(integer as i64),
            Figure::Double(number) => entry(out, name).double(number),
        }
    }
    entry(out, "gc_stats").map(GC_FIGURES.len());
    GC_FIGURES.iter().for_each(|name| entry(out, name).double(0.0));
    entry(out, "cursor_stats").map(4);
    entry(out, "global_idle").integer(cursors.idle as i64);
    entry(out, "global_total").integer(cursors.total as i64);
    entry(out, "index_capacity").integer(cursors.capacity as i64);
    entry(out, "index_total").integer(cursors.of_index as i64);
    if let StopWords::Custom(words) = &definition.stop_words {
        write_list(words, entry(out, "stopwords_list"));
    }
    entry(out, "total_index_memory_sz_mb").double(mebibytes(statistics.bytes));
    entry(out, "Index Errors").map(3);
    entry(out, "indexing failures").integer(statistics.failures as i64);
    entry(out, "last indexing error").bulk(failure.as_ref().map_or(b"N/A", |it| &it.reason));
    entry(out, "last indexing error key").bulk(failure.as_ref().map_or(b"N/A", |it| &it.key));
    if !approximate.is_empty() {
        write_list(&approximate, entry(out, "approximate_vector_fields"));
    }
}

fn write_list(words: &[Vec<u8>], out: &mut dyn Writer) {
    out.array(words.len());
    words.iter().for_each(|word| out.bulk(word));
}

fn write_field(field: &Field, resp3: bool, out: &mut dyn Writer) {
    let flags = field.flags();
    let mut begin = |options: usize| {
        let pairs = 3 + options;
        if resp3 {
            out.map(pairs + 1);
        } else {
            out.array(2 * pairs + flags.len());
        }
        entry(out, "identifier").bulk(&field.identifier);
        entry(out, "attribute").bulk(&field.name);
        entry(out, "type").simple(field.kind.name());
    };
    match field.kind {
        FieldKind::Text { weight, .. } => {
            begin(1);
            entry(out, "WEIGHT").double(weight);
        }
        FieldKind::Tag { separator, .. } => {
            begin(1);
            entry(out, "SEPARATOR").bulk(separator.as_slice());
        }
        FieldKind::Numeric | FieldKind::Geo => begin(0),
        FieldKind::Vector(vector) => {
            begin(if vector.graph.is_some() { 6 } else { 4 });
            entry(out, "algorithm").simple(if vector.graph.is_some() { "HNSW" } else { "FLAT" });
            entry(out, "data_type").simple(vector.element.name());
            entry(out, "dim").integer(vector.dimensions as i64);
            entry(out, "distance_metric").simple(vector.metric.name());
            if let Some(graph) = vector.graph {
                entry(out, "M").integer(graph.m as i64);
                entry(out, "ef_construction").integer(graph.ef_construction as i64);
            }
        }
    }
    if resp3 {
        entry(out, "flags").array(flags.len());
    }
    flags.iter().for_each(|flag| out.simple(flag));
}
