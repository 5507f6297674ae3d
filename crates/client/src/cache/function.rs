//! What the code that `#[cached]` generates calls. None of this is a stable API.

use super::entries::{check_key, own_tag};
use super::{Cache, Entry, loads};
use crate::client::Client;
use crate::error::{BoxError, LoadError};
use crate::events::Event;
use crate::key::Escaped;
use crate::limits::DERIVED_KEY_BYTES_MAX;
use crate::removals::{Removal, Target};
use serde::Serialize;
use std::error::Error;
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

/// One argument's part of a default key: an integer or a string as text, and anything else as
/// MessagePack in hexadecimal. `Display` and `Debug` often leave out what tells two values apart.
pub fn key_part(argument: &(impl Serialize + ?Sized)) -> Option<String> {
    let bytes = rmp_serde::to_vec_named(argument).ok()?;
    // The first byte is MessagePack's type.
    let text = match bytes.first()? {
        0..=0x7f | 0xcc..=0xcf => rmp_serde::from_slice(&bytes).ok().map(|it: u64| it.to_string()),
        0xd0..=0xd3 | 0xe0.. => rmp_serde::from_slice(&bytes).ok().map(|it: i64| it.to_string()),
        0xa0..=0xbf | 0xd9..=0xdb => rmp_serde::from_slice::<&str>(&bytes)
            .ok()
            .filter(|text| text.parse::<i128>().is_err())
            .map(|text| Escaped(text).to_string()),
        _ => None,
    };
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits = digits.filter_map(|digit| char::from_digit(digit.into(), 16));
    Some(text.unwrap_or_else(|| std::iter::once('~').chain(digits).collect()))
}

/// The default key; `None` if an argument cannot be serialized.
pub fn key_of<const N: usize>(parts: [Option<String>; N]) -> Option<String> {
    static WARNED: Once = Once::new();
    let Some(parts) = parts.into_iter().collect::<Option<Vec<_>>>() else {
        WARNED
            .call_once(|| warn("#[cached] does not cache calls whose arguments fail to serialize"));
        return None;
    };
    let key = parts.join(":");
    Some(match key.len() {
        ..=DERIVED_KEY_BYTES_MAX => key,
        _ => format!("~~{}", sha1_smol::Sha1::from(key).digest()),
    })
}

/// The conversions with which callers share an error.
pub type Sharing<E> = (fn(E) -> BoxError, fn(LoadError) -> E);

/// Describes an error that is not shared.
pub type Message<E> = fn(&E) -> String;

/// The conversions of an error type that has them.
pub fn sharing<E: Into<BoxError> + From<LoadError>>() -> Option<Sharing<E>> {
    Some((E::into, E::from))
}

/// Finds out which traits the error of a `Result` has. A method call prefers an inherent method,
/// then a trait of the value, then a trait of its reference.
pub struct Probe<R>(pub PhantomData<R>);

impl<T> Probe<Result<T, BoxError>> {
    /// A box can carry a `LoadError`, although it does not implement `Error`.
    pub fn cached_sharing(self) -> Option<Sharing<BoxError>> {
        sharing()
    }
}

/// Whether the callers of a function share its errors by default.
pub trait ProbeSharing<E> {
    /// `None` if each caller gets its own error.
    fn cached_sharing(self) -> Option<Sharing<E>>;
}

impl<T, E> ProbeSharing<E> for Probe<Result<T, E>>
where
    E: Error + Send + Sync + From<LoadError> + 'static,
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
pub async fn remove(name: &str, key: Option<String>) {
    let Some((Client { store, .. }, key)) = client().zip(key) else { return };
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
    if let Err(error) = result {
        store.local.hooks.emit(Event::Error { cache: name.into(), error });
    }
}

#[cfg(test)]
mod tests {
    use super::{key_of, key_part};

    #[test]
    fn default_keys_keep_their_form() {
        let numbers = [key_part(&7), key_part(&-300), key_part(&u64::MAX), key_part("7")];
        assert_eq!(key_of(numbers).unwrap(), "7:-300:18446744073709551615:~a137");
        let others = [key_part("é:%~"), key_part(""), key_part(&None::<u8>), key_part(&[1, 2])];
        assert_eq!(key_of(others).unwrap(), "é%3A%25%7E::~c0:~920102");
        assert_eq!(key_of([key_part(&"x".repeat(9999))]).unwrap().len(), 42);
    }
}
