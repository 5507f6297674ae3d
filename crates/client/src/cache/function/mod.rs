//! What the code that `#[cached]` generates calls. None of this is a stable API.

mod default_key;
mod nested_options;

pub use default_key::{key_of, key_part};

use super::entries::{check_key, own_tag};
use super::{Cache, Entry, loads};
use crate::client::Client;
use crate::error::{BoxError, CacheError, LoadError};
use crate::events::Event;
use crate::removals::{Removal, Target};
use std::fmt::Display;
use std::io::Write;
use std::marker::PhantomData;
use std::sync::Once;
use tracing::subscriber::NoSubscriber;

/// The global client. Warns once if there is none.
pub fn client() -> Option<&'static Client> {
    static WARNED: Once = Once::new();
    Client::global().or_else(|| {
        WARNED.call_once(|| warn("#[cached] caches nothing until Client::set_global is called"));
        None
    })
}

fn warn(message: &str) {
    if tracing::dispatcher::get_default(|dispatch| dispatch.is::<NoSubscriber>()) {
        let _ = writeln!(std::io::stderr(), "crabcache-client: {message}");
    }
    tracing::warn!("{message}");
}

/// The conversions with which callers share an error.
pub type Sharing<E> = (fn(E) -> BoxError, fn(LoadError) -> E);

/// Describes an error that is not shared.
pub type Message<E> = fn(&E) -> String;

/// The conversions of an error type that has them.
pub fn sharing<E: Into<BoxError> + From<LoadError>>() -> Option<Sharing<E>> {
    Some((E::into, E::from))
}

/// Finds out which traits the error of a `Result` has. A method call prefers a trait of the value
/// to a trait of its reference.
pub struct Probe<R>(pub PhantomData<R>);

/// Whether the callers of a function share its errors by default.
pub trait ProbeSharing<E> {
    /// `None` if each caller gets its own error.
    fn cached_sharing(self) -> Option<Sharing<E>>;
}

impl<T, E> ProbeSharing<E> for Probe<Result<T, E>>
where
    E: Into<BoxError> + From<LoadError>,
{
    fn cached_sharing(self) -> Option<Sharing<E>> {
        sharing()
    }
}

impl<T, E> ProbeSharing<E> for &Probe<Result<T, E>> {
    fn cached_sharing(self) -> Option<Sharing<E>> {
        None
    }
}

/// How an error that stays with its caller appears in [`Event::SourceFailed`].
pub trait ProbeMessage<E> {
    /// Returns the function that describes an error.
    fn cached_message(self) -> Message<E>;
}

impl<T, E: Display> ProbeMessage<E> for Probe<Result<T, E>> {
    fn cached_message(self) -> Message<E> {
        E::to_string
    }
}

impl<T, E> ProbeMessage<E> for &Probe<Result<T, E>> {
    fn cached_message(self) -> Message<E> {
        |_| "the function returned an error".into()
    }
}

/// Returns the cached result of a function, or runs its body.
pub async fn call<V: Clone + Send + Sync + 'static, E>(
    cache: &Cache<str, V>,
    key: &str,
    tags: &[String],
    (sharing, message): (Option<Sharing<E>>, Message<E>),
    body: impl Future<Output = Result<V, E>>,
) -> Result<V, E> {
    let (mut body, mut own_error) = (Some(body), None);
    let mut convert = |error| match sharing {
        Some((share, _)) => share(error),
        None => message(own_error.insert(error)).into(),
    };
    let (unused_body, convert_once) = (&mut body, &mut convert);
    let loader = move |entry: Entry| async move {
        for tag in tags {
            entry.tag(tag).await;
        }
        unused_body.take().expect("a loader runs once").await.map_err(convert_once)
    };
    let mut result = cache.get_or_set_with(key, loader).await;
    // Another caller has failed, and keeps its error. Those that waited run side by side, since
    // taking turns would make the last one wait for all the failures.
    if let Some(body) = body.filter(|_| result.is_err() && sharing.is_none()) {
        let loader = || async { body.await.map_err(convert) };
        result = Box::pin(loads::run(&cache.entries, &[], loader)).await.map(|(value, _)| value);
    }
    result.map_err(|error| match sharing {
        Some((_, receive)) => receive(error),
        None => own_error.expect("without timeouts, only the body fails"),
    })
}

/// Like [`Cache::remove`], for a cache that may not have been built in this process.
pub async fn remove(name: &str, key: Option<String>) -> Result<(), CacheError> {
    // Other processes may have cached the result.
    let Some(Client { store, .. }) = Client::global() else {
        let advice = "call Client::set_global before invalidating a #[cached] function";
        return Err(CacheError::Config(advice.into()));
    };
    let Some(key) = key else { return Ok(()) };
    let key = format!("{}{name}:{key}", store.local.prefix).into_bytes();
    let cache = store.local.caches(Some(&key)).pop();
    let result = match check_key(&key) {
        Ok(()) => {
            let wider = store.tag_target(own_tag(name));
            store.remove(Removal { target: Target::Key(key.into()), wider }).await
        }
        too_long => too_long,
    };
    if let Some(cache) = cache {
        cache.counters().removals.add(1);
        cache.counters().errors.add(result.is_err().into());
    }
    result.inspect_err(|error| {
        store.local.hooks.emit(Event::Error { cache: name.into(), error: error.clone() });
    })
}
