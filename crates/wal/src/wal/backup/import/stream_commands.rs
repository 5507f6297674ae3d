//! Translates the XADD and XTRIM that Redis replicates into commands that a client may send.

use bytes::Bytes;
use crabcache_protocol::command::types::streams::ProducerOption;
use crabcache_protocol::command::{Arg, Args};

/// The commands with the effect of an XADD or XTRIM from a replication stream or an append-only
/// file.
///
/// - Redis logs the exact threshold that it has trimmed to, but keeps a LIMIT, which is then an
///   error.
/// - It logs IDMP and IDMPAUTO with the ID that it has chosen, which is an error too. The message
///   is recorded separately, before trimming can remove its entry.
/// - It also logs a duplicate that it has suppressed, with the ID still `*`. That has no effect.
pub fn replayable(words: &[Bytes]) -> Vec<Vec<Bytes>> {
    let (head, mut rest) = words.split_at(words.len().min(2));
    let (mut options, mut producer, mut trims) = (Vec::new(), None, false);
    while let [word, more @ ..] = rest {
        rest = match (word.to_ascii_uppercase().as_slice(), more) {
            (b"IDMP", [name, message, more @ ..]) => {
                producer = Some(ProducerOption { producer: name, message: Some(&message[..]) });
                more
            }
            (b"IDMPAUTO", [name, more @ ..]) => {
                producer = Some(ProducerOption { producer: name, message: None });
                more
            }
            (b"LIMIT", [_, more @ ..]) => more,
            (b"MAXLEN" | b"MINID", [next, ..]) => {
                let length = if next == "=" || next == "~" { 3 } else { 2 };
                let (trim, more) = rest.split_at(length.min(rest.len()));
                options.extend_from_slice(trim);
                trims = true;
                more
            }
            (b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED", _) => {
                options.push(word.clone());
                more
            }
            (b"*", _) if producer.is_some() => return Vec::new(),
            // The entry's ID, which may lack its second part.
            _ => break,
        };
    }
    let (Some(option), [_, key], [id, fields @ ..]) = (producer, head, rest) else {
        return vec![[head, &options, rest].concat()];
    };
    let fields: Vec<_> = fields.iter().cloned().map(Arg::Shared).collect();
    let [name, message] =
        [option.producer, &option.message_id(Args::new(&[], &fields))].map(Bytes::copy_from_slice);
    let record = vec!["XIDMPRECORD".into(), key.clone(), name, message, id.clone()];
    options.retain(|word| !word.eq_ignore_ascii_case(b"NOMKSTREAM"));
    let trim = trims.then(|| [vec!["XTRIM".into(), key.clone()], options].concat());
    [[head, rest].concat(), record].into_iter().chain(trim).collect()
}
