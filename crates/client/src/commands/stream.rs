//! Streams and their consumer groups.

use crate::backend::{Request, Router, Value};
use crate::client::Client;
use crate::error::{CacheError, Result};
use crate::limits::{REJOINS_MAX, STREAM_BLOCK};
use bytes::Bytes;
use std::sync::Arc;

/// The positions from which a consumer reads: its unacknowledged entries, and new ones.
const PENDING: &str = "0";
const NEW: &str = ">";

/// A stream on the server.
#[derive(Clone, Debug)]
pub struct Stream {
    client: Client,
    key: String,
}

/// An entry of a [`Stream`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEntry {
    /// Its ID.
    pub id: String,
    /// Its fields and their values; none if it was deleted before it was acknowledged.
    pub fields: Vec<(Bytes, Bytes)>,
}

/// A member of a consumer group, with its own connection. It receives each entry at least once.
pub struct Consumer {
    stream: Stream,
    router: Arc<Router>,
    group: String,
    name: String,
    position: String,
    /// The ID of a recent entry. A stream that was lost and created again has only later ones.
    known_id: Option<String>,
}

impl Stream {
    pub(crate) fn new(client: Client, key: &str) -> Stream {
        Stream { client, key: key.into() }
    }

    /// Appends an entry, and returns its ID.
    pub async fn add(&self, fields: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)]) -> Result<String> {
        let command = self.client.command("XADD").key(&self.key).arg("*");
        let command =
            fields.iter().fold(command, |command, (name, value)| command.arg(name).arg(value));
        command.send().await?.as_str().map(String::from).ok_or_else(CacheError::unexpected_reply)
    }

    async fn create_group(&self, group: &str) -> Result<()> {
        let create =
            self.client.command("XGROUP CREATE").key(&self.key).arg(group).arg(0).arg("MKSTREAM");
        match create.send().await {
            Err(error) if !error.has_code("BUSYGROUP") => Err(error),
            _ => Ok(()),
        }
    }

    /// The ID of the last entry up to `end`. A user who may not run XREVRANGE finds none.
    async fn last_id(&self, end: &str) -> Result<Option<String>> {
        let range = self.client.command("XREVRANGE").key(&self.key).arg(end).arg("-");
        match range.arg("COUNT").arg(1).send().await {
            Err(error) if error.has_code("NOPERM") => Ok(None),
            reply => Ok(reply?.elements().first().and_then(entry).map(|it| it.id)),
        }
    }

    /// Joins a group. A missing stream or group is created, and the group begins at the start.
    pub async fn consumer(&self, group: &str, name: &str) -> Result<Consumer> {
        self.create_group(group).await?;
        let known_id = self.last_id("+").await?;
        let router = self.client.router()?.for_blocking(STREAM_BLOCK);
        Ok(Consumer {
            stream: self.clone(),
            router,
            group: group.into(),
            name: name.into(),
            position: PENDING.into(),
            known_id,
        })
    }
}

impl Consumer {
    /// Waits for 1 to `count` entries. At first, and after a failed or cancelled call, it returns
    /// those that this consumer has received but not acknowledged.
    ///
    /// If the stream was lost, as in a restart without data, the group is created again. If only
    /// the group was destroyed, this fails with `NOGROUP`, since a new group would deliver the
    /// acknowledged entries again.
    pub async fn read(&mut self, count: usize) -> Result<Vec<StreamEntry>> {
        let (count, block) = (count.max(1).to_string(), STREAM_BLOCK.as_millis().to_string());
        let mut rejoins = 0;
        loop {
            let (key, from) =
                (&self.stream.key, std::mem::replace(&mut self.position, PENDING.into()));
            let words = &[
                "XREADGROUP",
                "GROUP",
                &self.group,
                &self.name,
                "COUNT",
                &count,
                "BLOCK",
                &block,
                "STREAMS",
                key,
                &from,
            ]
            .map(str::as_bytes);
            let request = Request {
                key: Some(key.as_bytes()),
                words,
                writes: true,
                at_most_once: true,
                ..Request::default()
            };
            let reply = match self.router.send(request).await {
                // A blocked read gets UNBLOCKED if its stream is deleted or its server demoted.
                Err(error) if rejoins < REJOINS_MAX && error.has_code("UNBLOCKED") => {
                    rejoins += 1;
                    continue;
                }
                Err(error) if rejoins < REJOINS_MAX && error.has_code("NOGROUP") => {
                    if let Some(id) = &self.known_id
                        && self.stream.last_id(id).await?.is_some()
                    {
                        return Err(error);
                    }
                    (rejoins, self.known_id) = (rejoins + 1, None);
                    self.stream.create_group(&self.group).await?;
                    continue;
                }
                reply => reply?,
            };
            rejoins = 0;
            let entries: Vec<_> =
                reply.field(key).into_iter().flat_map(Value::elements).filter_map(entry).collect();
            self.position =
                entries.last().filter(|_| from != NEW).map_or(NEW, |last| &last.id).into();
            if let Some(last) = entries.last() {
                self.known_id = Some(last.id.clone());
                return Ok(entries);
            }
            // Other consumers may be receiving all entries.
            if self.known_id.is_none() {
                self.known_id = self.stream.last_id("+").await.unwrap_or_default();
            }
        }
    }

    /// Acknowledges an entry, so that it is not delivered again.
    pub async fn ack(&self, entry: &StreamEntry) -> Result<()> {
        let Stream { client, key } = &self.stream;
        client.command("XACK").key(key).arg(&self.group).arg(&entry.id).send().await.map(drop)
    }
}

fn entry(value: &Value) -> Option<StreamEntry> {
    let [id, fields, ..] = value.elements() else { return None };
    let pair = |pair: &[Value; 2]| pair[0].as_bytes().cloned().zip(pair[1].as_bytes().cloned());
    Some(StreamEntry {
        id: id.as_str()?.into(),
        fields: fields.elements().as_chunks::<2>().0.iter().filter_map(pair).collect(),
    })
}
