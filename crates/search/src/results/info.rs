//! Writes the reply of FT.INFO. Libraries rebuild schemas from it, partly by position.

use super::{Writer, entry};
use crate::partial::Statistics;
use crate::schema::{Definition, Field, FieldKind};
use crate::text::StopWords;

pub(super) fn write(
    definition: &Definition,
    documents: u64,
    statistics: Statistics,
    resp3: bool,
    out: &mut dyn Writer,
) {
    let Statistics { terms, records, failures, bytes, vector_bytes, backlog } = statistics;
    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let per = |amount: u64, count: u64| if count == 0 { 0.0 } else { amount as f64 / count as f64 };
    let inverted_bytes = bytes.saturating_sub(vector_bytes);
    let integers = [
        ("num_docs", documents),
        ("max_doc_id", documents),
        ("num_terms", terms),
        ("num_records", records),
        ("hash_indexing_failures", failures),
        ("indexing", u64::from(backlog > 0.0)),
    ];
    let doubles = [
        ("percent_indexed", 1.0 - backlog),
        ("total_index_memory_sz_mb", mebibytes(bytes)),
        ("inverted_sz_mb", mebibytes(inverted_bytes)),
        ("vector_index_sz_mb", mebibytes(vector_bytes)),
        ("records_per_doc_avg", per(records, documents)),
        ("bytes_per_record_avg", per(inverted_bytes, records)),
        // Clients expect these, but the index has no separate structures for them.
        ("offset_vectors_sz_mb", 0.0),
        ("doc_table_size_mb", 0.0),
        ("sortable_values_size_mb", 0.0),
        ("key_table_size_mb", 0.0),
        ("offsets_per_term_avg", 0.0),
        ("offset_bits_per_record_avg", 0.0),
    ];
    let has_stop_words = matches!(definition.stop_words, StopWords::Custom(_));
    out.map(5 + integers.len() + doubles.len() + usize::from(has_stop_words));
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
    for (name, integer) in integers {
        entry(out, name).integer(integer as i64);
    }
    for (name, number) in doubles {
        entry(out, name).double(number);
    }
    if let StopWords::Custom(words) = &definition.stop_words {
        write_list(words, entry(out, "stopwords_list"));
    }
    entry(out, "Index Errors").map(1);
    entry(out, "indexing failures").integer(failures as i64);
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
