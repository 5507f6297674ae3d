//! One call between an application and its slow data, for CrabCache, Redis and Valkey.
//!
//! ```
//! use crabcache_client::{Cache, Client, minutes};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // With a server: Client::connect("redis://127.0.0.1:7201").await?
//! let client = Client::in_memory();
//! let names: Cache<u64, String> = client.cache("name").ttl(minutes(5)).near_cache(10_000).build();
//!
//! let query = async || std::io::Result::Ok("Ferris".to_owned());
//! assert_eq!(names.get_or_set(&7, query).await?, "Ferris");
//! assert_eq!(names.get(&7).await.as_deref(), Some("Ferris"));
//!
//! // After the source has changed:
//! names.remove(&7).await?;
//! # Ok(()) }
//! ```
//!
//! - A missing key is loaded once, however many tasks and processes request it.
//! - A removal also discards the loads in progress, so an old value never overwrites a new one.
//! - While the server is down, calls use their loaders, a bounded number at a time. Removals return
//!   an error, and are applied when it returns.
//!
//! | to | use |
//! |---|---|
//! | load on a miss (cache-aside) | [`Cache::get_or_set`], or `#[cached]` |
//! | update source and cache together | [`Cache::write_through`] |
//! | update the source later, in batches | [`Cache::write_behind`] |
//! | reload before a value expires | [`CacheBuilder::loader`], [`CacheBuilder::refresh_ahead`] |
//! | give one entry its own TTL | [`Cache::set_with_ttl`], [`Entry::ttl`] |
//! | keep hot values in the process | [`CacheBuilder::near_cache`] |
//! | invalidate many entries | [`Entry::tag`], [`Client::invalidate_tag`], [`Cache::clear`] |
//! | cache HTTP responses | `http::CacheLayer` |
//! | observe | [`Client::caches`], [`Client::health`], [`Client::on_event`] |
//! | send other commands | [`Client::command`], [`Client::batch`], [`Client::script`] |
//! | exchange messages | [`Client::subscribe`], [`Client::stream`] |
//!
//! The client needs a Tokio runtime, and CrabCache, Valkey, or Redis 7.0 or later. Its features are
//! `macros` (default), `tls`, `json`, `postcard`, `metrics` and `http`.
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
#[cfg(feature = "http")]
pub mod http;
mod key;
mod latency;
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
pub use key::TupleKey;
pub use stats::CacheStats;

/// Caches the results of an async function in the client of [`Client::set_global`]. Without that
/// client, every call runs the function, and the first one logs a warning.
///
/// ```
/// use crabcache_client::{Client, cached};
/// # struct Database;
/// # impl Database { async fn price(&self, _: u64, _: &str) -> std::io::Result<u32> { Ok(499) } }
///
/// #[cached(name = "price", ttl = "5m", skip(db), tags("product:{id}"), invalidate = forget_price)]
/// async fn price(db: &Database, id: u64, currency: &str) -> std::io::Result<u32> {
///     db.price(id, currency).await
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), crabcache_client::BoxError> {
/// # let (client, db) = (Client::in_memory(), Database);
/// client.set_global(); // once, when the application starts
/// price(&db, 7, "EUR").await?; // cached as price:7:EUR
/// forget_price(7, "EUR").await?;
/// client.invalidate_tag("product:7").await?; // in all currencies
/// # Ok(()) }
/// ```
///
/// | option | meaning |
/// |---|---|
/// | `name`, `ttl` | required. Give each function its own name |
/// | `skip(db, self)` | arguments that the result does not depend on |
/// | `key = "{self.tenant}:{id}"` | a format string in place of the default key |
/// | `tags("org:{user.org}")` | format strings, for [`Client::invalidate_tag`] |
/// | `invalidate = name` | defines a function that does [`Cache::remove`] for the key's arguments |
/// | `errors = "own"` or `"shared"` | see below |
/// | `stale_while_revalidate`, `near_cache`, `version` | as in [`CacheBuilder`] |
///
/// # Keys
///
/// The default key consists of all arguments that are not skipped, including `self`. They must
/// implement `Serialize`, and two calls share a result if their arguments serialize equally. **What
/// serde leaves out is not in the key**, such as a `#[serde(skip)]` field or the variant of an
/// untagged enum. A `HashMap` has no fixed order, so use a `BTreeMap`.
///
/// In a trait or a generic `impl`, the default key also depends on the name of `Self`, which may
/// differ between builds. Use tags to invalidate the results of other builds too.
///
/// An explicit `key` contains no type, and is not escaped: choose separators that its arguments
/// cannot contain. An argument that is neither in it nor skipped causes a compiler warning.
///
/// # Errors
///
/// Errors are not stored, and with `stale_while_revalidate` a stale value takes their place.
///
/// - With `"own"`, each caller gets the error of its own call, unchanged. After a failure, the
///   callers that waited for it run the function themselves.
/// - With `"shared"`, they and the callers of the next second all get the same [`LoadError`],
///   converted to the error type. [`LoadError::downcast_ref`] returns the original.
///
/// The default is `"shared"` for types that implement both `From<LoadError>` and `Into<BoxError>`,
/// such as [`BoxError`] and `anyhow::Error`. It is `"own"` for all others, such as `io::Error`.
/// A shared `anyhow::Error` loses the type of its cause, so choose `"own"` to downcast to that.
///
#[cfg(feature = "macros")]
pub use crabcache_client_macros::cached;

#[cfg(feature = "macros")]
#[doc(hidden)]
pub use cache::function as __cached;

/// Gives the body of a `#[cached]` function its return type.
#[doc(hidden)]
pub fn returning<T, F: Future<Output = T>>(body: F) -> F {
    body
}
