//! Between streams in memory and those of `rdb`.

use crabcache_protocol::command::Time;
use crabcache_protocol::limits::PRODUCER_ID_BYTES_MAX;
use rdb::{Consumer, Entry, Group, Pending, Producer, StreamId};
use values::Edits;
use values::stream::{
    self, Counters, Delivery, Id, Idempotence, NewFields, Producers, Retention, Stream,
};

fn to_id(id: Id) -> StreamId {
    StreamId { ms: id.ms, seq: id.seq }
}

fn of_id(id: StreamId) -> Id {
    Id::new(id.ms, id.seq)
}

/// The whole stream, to be written.
pub(super) fn value_of(stream: &Stream, now: Time) -> rdb::Stream {
    let Counters { last, deleted, added } = *stream.counters();
    let entry = |entry: stream::Entry<'_>| {
        let fields = entry.fields.iter().map(|(name, value)| (name.to_vec(), value.to_vec()));
        Entry { id: to_id(entry.id), fields: fields.collect() }
    };
    rdb::Stream {
        entries: stream.range(Id::MIN, Id::MAX).map(entry).collect(),
        last_id: to_id(last),
        first_id: to_id(stream.first_id().unwrap_or(Id::MIN)),
        max_deleted_id: to_id(deleted),
        entries_added: added,
        groups: stream.groups().map(|(name, group)| group_of(name, group)).collect(),
        idempotence: stream.producers().map(|all| idempotence_of(all, now)).unwrap_or_default(),
    }
}

/// Leaves out the messages that have expired.
fn idempotence_of(all: &Producers, now: Time) -> rdb::Idempotence {
    let Idempotence { retention, added, duplicates } = all.idempotence();
    let producers = all.iter().map(|(name, messages)| {
        let live = messages.filter(|(_, id)| id.ms > retention.horizon(now.0));
        let messages = live.map(|(message, id)| (message.to_vec(), to_id(id))).collect();
        Producer { name: name.to_vec(), messages }
    });
    let producers = producers.filter(|producer| !producer.messages.is_empty()).collect();
    let Retention { seconds, messages: messages_max } = retention;
    rdb::Idempotence { seconds, messages_max, producers, added, duplicates }
}

/// Sets a stream's settings and counts for producers, and returns the messages to remember: the
/// producer ID, the idempotent ID and the entry of each. Leaves out expired messages, and producers
/// whose ID is too long.
pub(super) fn put_idempotence<'a>(
    idempotence: &'a rdb::Idempotence,
    now: Time,
    edits: &mut Edits,
) -> impl Iterator<Item = (&'a [u8], &'a [u8], Id)> + use<'a> {
    let rdb::Idempotence { seconds, messages_max, added, duplicates, .. } = *idempotence;
    let retention = Retention { seconds, messages: messages_max };
    edits.idempotence(&Idempotence { retention, added, duplicates });
    let horizon = retention.horizon(now.0);
    let producers = idempotence.producers.iter();
    let producers = producers.filter(|producer| producer.name.len() <= PRODUCER_ID_BYTES_MAX);
    producers.flat_map(move |Producer { name, messages }| {
        let live = messages.iter().filter(move |(_, id)| id.ms > horizon);
        live.map(move |(message, id)| (name.as_slice(), message.as_slice(), of_id(*id)))
    })
}

fn group_of(name: &[u8], group: &stream::Group) -> Group {
    let pending = |delivery: Delivery| Pending {
        id: to_id(delivery.id),
        delivered_ms: delivery.time,
        deliveries: delivery.count,
    };
    let consumer = |consumer: &stream::Consumer| Consumer {
        name: consumer.name().to_vec(),
        seen_ms: consumer.seen,
        active_ms: consumer.active,
        pending: group.pending_of(consumer.name(), Id::MIN).map(|one| to_id(one.id)).collect(),
    };
    Group {
        name: name.to_vec(),
        last_id: to_id(group.last()),
        entries_read: group.read(),
        pending: group.pending_from(Id::MIN).map(|(delivery, _)| pending(delivery)).collect(),
        consumers: group.consumers().map(consumer).collect(),
    }
}

/// Appends an entry.
pub(super) fn put_entry(id: StreamId, fields: &[(&[u8], &[u8])], edits: &mut Edits) {
    let mut new = NewFields::default();
    fields.iter().for_each(|(name, value)| new.push(name, value));
    edits.entry(of_id(id), &new.as_fields(), false);
}

/// Sets all that a stream has besides its entries and producers.
pub(super) fn put_counters_and_groups(stream: &rdb::Stream, edits: &mut Edits) {
    edits.counters(&Counters {
        last: of_id(stream.last_id),
        deleted: of_id(stream.max_deleted_id),
        added: stream.entries_added,
    });
    for group in &stream.groups {
        edits.group(&group.name, of_id(group.last_id), group.entries_read);
        for consumer in &group.consumers {
            edits.consumer(&group.name, &consumer.name, consumer.seen_ms, consumer.active_ms);
            let find = |id: &StreamId| {
                let place = group.pending.binary_search_by_key(id, |pending| pending.id).ok()?;
                let Pending { id, delivered_ms: time, deliveries: count } = group.pending[place];
                Some(Delivery { id: of_id(id), time, count })
            };
            edits.deliver(&group.name, &consumer.name, consumer.pending.iter().filter_map(find));
        }
    }
}
