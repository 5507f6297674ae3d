//! One call between an application and its slow data, for CrabCache, Redis and Valkey.
//!
//! ```
//! use crabcache_client::{Cache, Client, minutes};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // With a server: Client::connect("redis://127.0.0.1:7001").await?
//! let client = Client::in_memory();
//! let names: Cache<u64, String> = client.cache("name").ttl(minutes(5)).near_cache(10_000).build();
//!
//! let query = async || std::io::Result::Ok("Ferris".to_owned());
//! assert_eq!(names.get_or_set(&7, query).await?, "Ferris");
//! assert_eq!(names.get(&7).await.as_deref(), Some("Ferris"));
//!
//! // After the source has changed:
//! names.remove(&7).await;
//! # Ok(()) }
//! ```
//!
//! - A missing key is loaded once, however many tasks and processes request it.
//! - A removal also discards the loads in progress, so an old value never overwrites a new one.
//! - While the server is down, calls use their loaders, a bounded number at a time. Removals are
//!   applied when it returns.
//!
//! | to | use |
//! |---|---|
//! | load on a miss (cache-aside) | [`Cache::get_or_set`], or `#[cached]` |
//! | update source and cache together | [`Cache::write_through`] |
//! | update the source later, in batches | [`Cache::write_behind`] |
//! | reload before a value expires | [`CacheBuilder::loader`], [`CacheBuilder::refresh_ahead`] |
//! | keep hot values in the process | [`CacheBuilder::near_cache`] |
//! | invalidate many entries | [`Entry::tag`], [`Client::invalidate_tag`], [`Cache::clear`] |
//! | observe | [`Client::caches`], [`Client::health`], [`Client::on_event`] |
//! | send other commands | [`Client::command`], [`Client::batch`], [`Client::script`] |
//! | exchange messages | [`Client::subscribe`], [`Client::stream`] |
//!
//! The client needs a Tokio runtime, and CrabCache, Valkey, or Redis 7.0 or later. Its features are
//! `macros` (default), `tls`, `json` and `postcard`.
//!
//! # Compatibility
//!
//! Documented items may be deprecated, but are not removed. New settings are new methods of
//! [`ClientBuilder`] and [`CacheBuilder`]. Only types that are `#[non_exhaustive]`, such as
//! [`CacheError`] and [`LoadError`], gain variants or public fields. In the wildcard arm of a
//! match, [`CacheError::is_transient`] reports whether to retry.

mod backend;
mod cache;
mod client;
mod clock;
pub mod codec;
mod commands;
mod config;
mod envelope;
mod error;
mod events;
mod limits;
mod near_cache;
mod policy;
mod removals;
mod single_flight;
mod stats;
mod store;

#[cfg(test)]
mod interleavings;

pub use backend::{NodeHealth, Value};
pub use cache::{Cache, CacheBuilder, Entry, Format, LoadingCache, Preset, WriteBehind};
pub use client::Client;
pub use clock::{hours, millis, minutes, secs};
pub use commands::{
    Argument, Batch, Command, Consumer, Message, Scan, Script, Stream, StreamEntry, Subscription,
};
pub use config::{ClientBuilder, ReadFrom};
pub use error::{BoxError, CacheError, LoadError};
pub use events::Event;
pub use stats::CacheStats;

/// Caches the results of an async function in the client of [`Client::set_global`]. Without that
/// client, every call runs the function.
///
/// ```
/// use crabcache_client::{BoxError, Client, cached};
///
/// #[cached(name = "greeting", key = "{language}:{id}", ttl = "5m")]
/// async fn greeting(language: &str, id: u64) -> Result<String, BoxError> {
///     Ok(format!("greeting {id} in {language}"))
/// }
///
/// // Once, when the application starts:
/// Client::in_memory().set_global();
/// ```
///
/// `key` is a format string over the arguments. `stale_while_revalidate`, `near_cache` and
/// `version` are optional, as in [`CacheBuilder`]. The error type must convert from [`LoadError`],
/// as `anyhow::Error` does: callers share an error, so they receive it inside a `LoadError`, and
/// code that checks its type has to use [`LoadError::downcast_ref`]. An `anyhow::Error` keeps its
/// messages there, but not its type. To remove a result, use a [`Cache`] with the same name.
///
#[cfg(feature = "macros")]
pub use crabcache_client_macros::cached;

/// Gives the body of a `#[cached]` function its return type.
#[doc(hidden)]
pub fn returning<T, F: Future<Output = T>>(body: F) -> F {
    body
}
