//! The optional features, without a server. The workspace's tests enable all of them.

#[cfg(feature = "macros")]
mod cached;
#[cfg(feature = "metrics")]
mod exported;
#[cfg(feature = "http")]
mod pages;
