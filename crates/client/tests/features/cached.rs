//! `#[cached]`: keys, invalidation and errors.

use crabcache_client::{BoxError, Client, LoadError, cached};
use futures_util::future::join_all;
use std::io;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use tokio::task::yield_now;

/// Tests take turns, because invalidating a tag also detaches the loads of other caches.
async fn client() -> (&'static Client, impl Sized) {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    Client::in_memory().set_global();
    (Client::global().expect("a global client"), TURN.lock().await)
}

#[derive(Default)]
struct Source(AtomicU64);

impl Source {
    /// Returns the number of this read.
    async fn read(&self) -> io::Result<u64> {
        yield_now().await;
        Ok(self.0.fetch_add(1, SeqCst) + 1)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("not found")]
struct NotFound;

#[tokio::test]
async fn the_default_key_tells_all_arguments_apart() {
    #[cached(name = "all", ttl = "5m", skip(source))]
    async fn read(source: &Source, (_a, _b): (&str, &str), _c: Option<Vec<u8>>) -> io::Result<u64> {
        source.read().await
    }
    let (_client, source, long) = (client().await, Source::default(), "x".repeat(5000));
    let texts = [("a:b", "c"), ("a", "b:c"), ("a%3Ab", "c"), ("", ""), (&long, "1"), (&long, "2")];
    for _ in 0..2 {
        let mut results = Vec::new();
        for texts in texts {
            for list in [None, Some(vec![]), Some(vec![0])] {
                results.push(read(&source, texts, list).await.unwrap());
            }
        }
        assert_eq!(results, (1..=18).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn the_default_key_tells_nested_options_apart() {
    type Change = Option<Option<u8>>;
    #[cached(name = "nested", ttl = "5m")]
    async fn show(a: Change, b: Vec<Result<Change, Option<()>>>) -> io::Result<String> {
        Ok(format!("{a:?} {b:?}"))
    }
    let _client = client().await;
    let items = [Ok(None), Ok(Some(None)), Ok(Some(Some(0xc0))), Err(None), Err(Some(()))];
    for a in [None, Some(None), Some(Some(0))] {
        for b in items.iter().flat_map(|first| items.map(|second| vec![*first, second])) {
            assert_eq!(format!("{a:?} {b:?}"), show(a, b).await.unwrap());
        }
    }
}

#[tokio::test]
async fn the_default_key_tells_the_types_of_self_apart() {
    struct Repo<T>(PhantomData<T>);
    impl<T> Repo<T> {
        #[cached(name = "method", ttl = "5m", skip(self, source, _hook), invalidate = forget)]
        async fn count<F>(&self, source: &Source, _hook: F) -> io::Result<u64> {
            source.read().await
        }
        #[cached(name = "associated", ttl = "5m")]
        async fn size() -> io::Result<usize> {
            Ok(size_of::<T>())
        }
    }
    trait Width: Sized + serde::Serialize {
        #[cached(name = "provided", ttl = "5m")]
        async fn width(&self) -> io::Result<usize> {
            Ok(size_of::<Self>())
        }
    }
    impl Width for u8 {}
    impl Width for u16 {}
    let (_client, source) = (client().await, &Source::default());
    let (a, b) = (Repo::<u8>(PhantomData), Repo::<u16>(PhantomData));
    let hook: fn() -> Vec<u8> = Vec::new;
    for expected in [[1, 2], [3, 2]] {
        let counts = [a.count(source, hook).await, b.count(source, || ()).await];
        assert_eq!(counts.map(Result::unwrap), expected);
        Repo::<u8>::forget().await.unwrap();
    }
    assert_eq!([Repo::<u8>::size().await, Repo::<u16>::size().await].map(Result::unwrap), [1, 2]);
    assert_eq!([0u8.width().await, 0u16.width().await].map(Result::unwrap), [1, 2]);
}

struct Shop {
    tenant: &'static str,
}

impl Shop {
    #[cached(
        name = "stock",
        ttl = "5m",
        near_cache = 10,
        key = "{self.tenant}:{query.start:03}",
        skip(source),
        tags("tenant:{self.tenant}"),
        invalidate = forget_stock
    )]
    async fn stock<S>(&self, source: S, query: std::ops::Range<u8>) -> io::Result<u64>
    where
        S: std::ops::Deref<Target = Source>,
    {
        source.read().await
    }
}

#[tokio::test]
async fn keys_and_tags_use_fields_and_results_can_be_removed() {
    let ((client, _turn), source) = (client().await, &Source::default());
    let (a, b) = (Shop { tenant: "a" }, Shop { tenant: "b" });
    let read = async || {
        let reads =
            [a.stock(source, 1..9).await, a.stock(source, 2..9).await, b.stock(source, 1..9).await];
        reads.map(Result::unwrap)
    };
    assert_eq!([read().await, read().await], [[1, 2, 3]; 2]);
    assert_eq!(client.scan("stock:b").next().await.unwrap().unwrap(), "stock:b:001");
    a.forget_stock(2..9).await.unwrap();
    assert_eq!(read().await, [1, 4, 3]);
    client.invalidate_tag("tenant:a").await.unwrap();
    assert_eq!(read().await, [5, 6, 3]);
    assert_eq!(client.caches().iter().find(|it| it.name == "stock").unwrap().removals, 1);
}

#[tokio::test]
#[deny(unfulfilled_lint_expectations)]
async fn a_forgotten_argument_is_only_a_warning() {
    #[expect(deprecated, reason = "this is the warning")]
    #[cached(name = "forgotten", key = "id", ttl = "5m")]
    async fn echo(id: u64) -> Result<u64, BoxError> {
        Ok(id)
    }
    let _client = client().await;
    assert_eq!([echo(1).await.unwrap(), echo(2).await.unwrap()], [1, 1]);
}

#[tokio::test]
async fn every_caller_gets_its_own_error() {
    #[cached(name = "anyhow", key = "k", ttl = "5m", errors = "own")]
    async fn with_anyhow() -> anyhow::Result<u64> {
        yield_now().await;
        Err(NotFound.into())
    }
    #[cached(name = "boxed", ttl = "5m", errors = "own")]
    async fn boxed() -> Result<u64, BoxError> {
        Err(NotFound.into())
    }
    struct WithoutTraits(u8);
    #[cached(name = "bare", ttl = "5m", skip(caller))]
    async fn bare(caller: u8) -> Result<u64, WithoutTraits> {
        yield_now().await;
        Err(WithoutTraits(caller))
    }
    let _client = client().await;
    for _ in 0..2 {
        for result in join_all((0..5).map(|_| tokio::spawn(with_anyhow()))).await {
            assert!(result.unwrap().unwrap_err().is::<NotFound>());
        }
        assert!(boxed().await.unwrap_err().is::<NotFound>());
        assert!(join_all((0..5).map(bare)).await.into_iter().map(|it| it.unwrap_err().0).eq(0..5));
    }
}

#[tokio::test]
async fn error_types_that_carry_a_load_error_share_it() {
    #[derive(Debug, thiserror::Error)]
    #[error("failed")]
    enum Failure {
        Missing,
        Load(#[from] LoadError),
    }
    #[cached(name = "enum", key = "k", ttl = "5m")]
    async fn with_enum() -> Result<u64, Failure> {
        Err(Failure::Missing)
    }
    #[cached(name = "shared", key = "k", ttl = "5m", skip(source))]
    async fn boxed(source: &Source) -> Result<u64, BoxError> {
        source.read().await?;
        Err(NotFound.into())
    }
    #[cached(name = "chosen", ttl = "5m", errors = "shared")]
    async fn chosen() -> anyhow::Result<u64> {
        Err(NotFound.into())
    }
    let (_client, source) = (client().await, Source::default());
    for result in join_all((0..5).map(|_| boxed(&source))).await {
        let shared = result.unwrap_err().downcast::<LoadError>().unwrap();
        assert!(LoadError::downcast_ref::<NotFound>(&shared).is_some());
    }
    assert_eq!(source.0.into_inner(), 1);
    assert!(matches!(with_enum().await, Err(Failure::Load(_))));
    assert!(chosen().await.unwrap_err().is::<LoadError>());
}

#[tokio::test]
async fn an_anyhow_error_is_shared_by_default() {
    #[cached(name = "once", key = "k", ttl = "5m", skip(source))]
    async fn fail(source: &Source) -> anyhow::Result<u64> {
        source.read().await?;
        Err(NotFound.into())
    }
    let (_client, source) = (client().await, Source::default());
    for result in join_all((0..20).map(|_| fail(&source))).await {
        assert_eq!(
            result.unwrap_err().downcast_ref::<LoadError>().unwrap().to_string(),
            "not found"
        );
    }
    assert_eq!(source.0.into_inner(), 1);
}

#[tokio::test]
async fn a_missing_global_client_is_reported_once() {
    const CHILD: &str = "CRABCACHE_TEST_CHILD";
    #[cached(name = "alone", ttl = "5m", skip(source))]
    async fn read(source: &Source) -> io::Result<u64> {
        source.read().await
    }
    if std::env::var_os(CHILD).is_some() {
        let source = &Source::default();
        return assert_eq!([read(source).await.unwrap(), read(source).await.unwrap()], [1, 2]);
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    let output = child.arg("a_missing_global_client").env(CHILD, "1").output().unwrap();
    assert!(output.status.success());
    assert_eq!(String::from_utf8_lossy(&output.stderr).matches("Client::set_global").count(), 1);
}
