//! Collects the reply of a search command as JSON. Pure.

use super::text::readable;
use serde_json::Value;

/// Receives one reply.
#[derive(Default)]
pub(super) struct JsonWriter {
    /// The arrays and maps that are incomplete, the innermost last.
    open: Vec<Aggregate>,
    reply: Value,
}

struct Aggregate {
    is_map: bool,
    /// The number of its items, of which a map has two for each entry.
    len: usize,
    items: Vec<Value>,
}

impl Aggregate {
    fn into_json(self) -> Value {
        let name = |name: &Value| name.as_str().unwrap_or_default().to_owned();
        match self.is_map {
            true => {
                self.items.as_chunks().0.iter().map(|[key, it]| (name(key), it.clone())).collect()
            }
            false => self.items.into(),
        }
    }
}

impl JsonWriter {
    pub(super) fn finish(self) -> Value {
        self.reply
    }

    fn begin(&mut self, is_map: bool, len: usize) {
        self.open.push(Aggregate { is_map, len, items: Vec::new() });
        self.close_if_complete();
    }

    fn add(&mut self, value: Value) {
        match self.open.last_mut() {
            Some(aggregate) => aggregate.items.push(value),
            None => self.reply = value,
        }
        self.close_if_complete();
    }

    fn close_if_complete(&mut self) {
        if let Some(aggregate) = self.open.pop_if(|it| it.items.len() == it.len) {
            self.add(aggregate.into_json());
        }
    }
}

impl search::Writer for JsonWriter {
    fn array(&mut self, len: usize) {
        self.begin(false, len);
    }
    fn map(&mut self, pairs: usize) {
        self.begin(true, 2 * pairs);
    }
    fn bulk(&mut self, bytes: &[u8]) {
        self.add(readable(bytes).into());
    }
    fn simple(&mut self, text: &str) {
        self.add(text.into());
    }
    fn integer(&mut self, number: i64) {
        self.add(number.into());
    }
    fn double(&mut self, number: f64) {
        self.add(number.into());
    }
    fn null(&mut self) {
        self.add(Value::Null);
    }
}
