//! Serves `/v1/value`: checks which types the user may read, and fetches a part of a value from the
//! key's primary.

use super::super::Operator;
use super::access::{invalid, permits};
use super::answer::reply;
use super::excerpt::{Excerpt, Place};
use super::key::database;
use super::login::Viewer;
use super::remote::Query;
use super::text::key_name;
use crate::audit::{Kind, OK, command_text};
use crabcache_common::vitals::Reply;
use serde::{Deserialize, Serialize};

/// Each type, and the command with which a client would read all that the dashboard shows of it.
const READERS: [(&str, &str); 8] = [
    ("string", "GET"),
    ("list", "LRANGE"),
    ("set", "SMEMBERS"),
    ("zset", "ZRANGE"),
    ("hash", "HGETALL"),
    ("stream", "XRANGE"),
    ("ReJSON-RL", "JSON.GET"),
    ("MBbloom--", "BF.INFO"),
];

/// The body of a request for a value.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ValueRequest {
    name: String,
    /// Whether the name is written as the key browser returns it.
    #[serde(default)]
    escaped: bool,
    /// The real number of its database.
    #[serde(default)]
    db: u8,
    /// From the reply with the previous part.
    cursor: Option<String>,
}

/// The query to a key's primary. The previous release sends and reads only the first two fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ValueQuery {
    database: u8,
    name: Name,
    /// The types that the user may read; `None` for strings only.
    types: Option<Vec<String>>,
    #[serde(default)]
    from: Place,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Name {
    Text(String),
    Bytes(Vec<u8>),
}

impl ValueQuery {
    fn allows(&self, kind: &str) -> bool {
        self.types.as_ref().map_or(kind == "string", |types| types.iter().any(|it| it == kind))
    }
}

impl Operator {
    /// Reads a part of a value on this node.
    pub(super) fn value(&self, query: &ValueQuery) -> Option<Excerpt> {
        let name = match &query.name {
            Name::Text(text) => text.as_bytes(),
            Name::Bytes(bytes) => bytes,
        };
        self.with_key((query.database, name), |shard, key| {
            Excerpt::read(shard, key, query.from, |kind| query.allows(kind))
        })
    }

    /// Shows a part of a value to a user who may read its key and its type.
    pub(super) async fn reveal(&self, viewer: &Viewer, key: ValueRequest) -> Result<Reply, Reply> {
        let (name, database) =
            (key_name(&key.name, key.escaped).map_err(invalid)?, database(key.db)?);
        let from = key.cursor.map_or(Some(Place::default()), |cursor| Place::parse(&cursor));
        let from = from.ok_or_else(|| invalid("invalid cursor"))?;
        let may_run = |it: &str| permits(&viewer.user, database, &[it.as_bytes(), &name]);
        let types = READERS.iter().filter(|(_, command)| may_run(command));
        let types: Vec<String> = types.map(|(kind, _)| kind.to_string()).collect();
        if types.is_empty() {
            self.check_command(viewer, database, &[&b"GET"[..], &name])?;
        }
        let text = String::from_utf8(name.clone());
        let encoded = text.map_or_else(|error| Name::Bytes(error.into_bytes()), Name::Text);
        let query = ValueQuery { database: key.db, name: encoded, types: Some(types), from };
        let message = Query::Value(query.clone());
        let mut excerpt = self.ask_primary(key.db, &name, &message, || self.value(&query)).await?;
        let command = READERS.iter().find(|(kind, _)| *kind == excerpt.kind).map(|it| it.1);
        match command {
            // A node of the previous release returns a string whatever the query allows.
            Some(command) if !query.allows(&excerpt.kind) => excerpt.withhold(command),
            _ => {
                let words = [command.unwrap_or("GET").as_bytes(), &name];
                self.record(Kind::Read, viewer, &command_text(words.into_iter()), OK);
            }
        }
        Ok(reply(&excerpt))
    }
}

#[cfg(test)]
mod tests {
    use super::Query;

    #[test]
    fn the_previous_release_gets_only_strings() {
        let text = r#"{"value":{"database":0,"name":"k"}}"#;
        let Ok(Query::Value(query)) = serde_json::from_str(text) else { panic!("not understood") };
        assert!(query.allows("string") && !query.allows("hash"));
        let sent = serde_json::to_string(&Query::Value(query)).unwrap();
        assert!(sent.starts_with(text.trim_end_matches('}')), "{sent}");
    }
}
