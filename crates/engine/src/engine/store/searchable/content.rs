//! Presents hashes and JSON documents in the form that search indexes read.

use crabcache_protocol::command::Time;
use search::{Content, HashFields, Source};
use values::{Kind, View};

/// The kind of index that covers a collection, if any does.
pub(super) fn source_of(kind: Kind) -> Option<Source> {
    match kind {
        Kind::Hash => Some(Source::Hash),
        Kind::Json => Some(Source::Json),
        _ => None,
    }
}

/// Calls `visit` if the collection is a hash or a document. Fields that have expired are left out.
pub(super) fn with_content(view: View<'_>, now: Time, visit: impl FnOnce(Content<'_>)) {
    match source_of(view.kind()) {
        Some(Source::Hash) => visit(Content::Hash(&LiveFields { view, now })),
        Some(Source::Json) => visit(Content::Json(view.get(0).unwrap_or_default())),
        None => {}
    }
}

struct LiveFields<'a> {
    view: View<'a>,
    now: Time,
}

impl HashFields for LiveFields<'_> {
    fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.view.field(name).filter(|it| !it.is_expired(self.now.0)).map(|it| it.value)
    }

    fn for_each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        let live = self.view.fields().filter(|it| !it.is_expired(self.now.0));
        live.for_each(|field| visit(field.name, field.value));
    }
}
