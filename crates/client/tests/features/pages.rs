//! The HTTP layer: what is shared, with whom, and for how long.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, HeaderName, Request, Response, StatusCode};
use axum::routing::{any, get};
use crabcache_client::http::{CacheLayer, PageTags};
use crabcache_client::{Client, hours, millis, minutes};
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use tower_service::Service;

const PUBLIC: &str = "cache-control: public, max-age=600";

fn headers(lines: &str) -> HeaderMap {
    let pairs = lines.lines().filter_map(|line| line.split_once(": "));
    let value = |text: &str| text.as_bytes().try_into().expect(text);
    pairs.map(|(name, it)| (name.parse().expect(name), value(it))).collect()
}

fn layer(client: &Client) -> CacheLayer {
    CacheLayer::new(client.cache("page").ttl(hours(1)).near_cache(99))
}

/// Responds with these headers and the number of the handler's call.
fn site(layer: CacheLayer, lines: &str) -> Router {
    let (calls, lines) = (Arc::new(AtomicU64::new(0)), headers(lines));
    let handler = move |tags: PageTags, request: HeaderMap| async move {
        tags.add("tag").await;
        let call = calls.fetch_add(1, SeqCst) + 1;
        tokio::task::yield_now().await;
        let status =
            if request.contains_key("fail") { StatusCode::BAD_GATEWAY } else { StatusCode::OK };
        (status, lines, call.to_string())
    };
    Router::new().route("/{page}", any(handler)).layer(layer)
}

async fn send(site: &Router, start: &str, lines: &str) -> Response<Body> {
    let (method, uri) = start.split_once(' ').expect("a method");
    let mut request = Request::builder().method(method).uri(uri).body(Body::empty()).expect(start);
    *request.headers_mut() = headers(lines);
    let Ok(response) = site.clone().call(request).await;
    response
}

async fn number(response: Response<Body>) -> u64 {
    let body = to_bytes(response.into_body(), 99).await.expect("a body");
    String::from_utf8_lossy(&body).parse().expect("a number")
}

async fn fetch(site: &Router, lines: &str) -> u64 {
    number(send(site, "GET /a", lines).await).await
}

/// How many different responses three simultaneous requests and three later ones get.
async fn distinct(site: &Router, lines: &str) -> usize {
    let three = || join_all((0..3).map(|_| fetch(site, lines)));
    three().await.into_iter().chain(three().await).collect::<std::collections::HashSet<_>>().len()
}

#[tokio::test]
async fn private_responses_reach_nobody_else() {
    let eager = || layer(&Client::in_memory()).default_ttl(hours(1));
    assert_eq!(distinct(&site(eager(), PUBLIC), "").await, 1);
    for line in [
        "cache-control: private",
        "cache-control: Private",
        "cache-control: private=\"x-a, x-b\"",
        "cache-control: private, x=\"é\"",
        "cache-control: NO-STORE",
        "cache-control: no-cache",
        "set-cookie: session=1",
        "vary: accept, *",
        "vary: accept user",
    ] {
        for lines in [line, &format!("{PUBLIC}\n{line}")] {
            assert_eq!(distinct(&site(eager(), lines), "").await, 6, "{lines}");
        }
    }
}

#[tokio::test]
async fn requests_of_a_user_neither_fill_nor_read_the_cache() {
    for name in ["authorization", "proxy-authorization", "cookie", "x-api-key", "x-user", "range"] {
        let layer = layer(&Client::in_memory()).private_header(HeaderName::from_static("x-user"));
        let (site, line) = (&site(layer, PUBLIC), &format!("{name}: a"));
        assert_eq!(distinct(site, line).await, 6, "{name}");
        assert_eq!(
            [fetch(site, "").await, fetch(site, line).await, fetch(site, "").await],
            [7, 8, 7]
        );
    }
    let site = site(layer(&Client::in_memory()).allow_cookies(), PUBLIC);
    assert_eq!(distinct(&site, "cookie: a").await, 1);
}

#[tokio::test]
async fn each_variant_is_loaded_once_and_all_are_invalidated() {
    let client = Client::in_memory();
    let layer = layer(&client);
    let site = &site(layer.clone(), &format!("{PUBLIC}\nvary: X-A, x-b\nvary: x-c"));
    let requests = ["x-a: 1", "", "x-a: ", "x-a: 2", "x-b: 1", "x-c: 1", "x-a: 1\nx-a: 2"];
    let all = || join_all(requests.map(|lines| fetch(site, lines)));
    for round in 0..4 {
        let (mut first, second) = tokio::join!(all(), all());
        assert_eq!([&second, &all().await], [&first; 2]);
        assert_eq!(fetch(site, "other: 1").await, first[1]);
        first.sort_unstable();
        assert!(first.into_iter().eq(8 * round + 1..8 * round + 8));
        send(site, if round == 0 { "DELETE /a" } else { "POST /b" }, "").await;
        match round {
            1 => client.invalidate_tag("tag").await.unwrap(),
            2 => layer.clear().await.unwrap(),
            _ => {}
        }
    }
}

#[tokio::test]
async fn hosts_queries_and_nested_routers_have_their_own_pages() {
    let site = &Router::new().nest("/{tenant}", site(layer(&Client::in_memory()), PUBLIC));
    let requests = [
        ("GET /x/a", ""),
        ("GET /y/a", ""),
        (&format!("GET /x/a?{}", "q".repeat(5000)), ""),
        ("GET /x/a", "host: b"),
        ("GET /x/a", "x-forwarded-host: b"),
        ("GET /x/a", "forwarded: for=a;Host=b"),
        ("GET https://c/x/a", ""),
    ];
    for ((start, lines), expected) in requests.iter().zip(1..).cycle().take(14) {
        assert_eq!(number(send(site, start, lines).await).await, expected);
    }
}

#[tokio::test]
async fn all_versions_of_http_share_a_page() {
    let site = &Router::new().nest("/x", site(layer(&Client::in_memory()), PUBLIC));
    let forms =
        [("/x/a?q", "host: h:1"), ("https://h:1/x/a?q", ""), ("http://h:1/x/a?q", "host: h:1")];
    let read = async |uri, lines| number(send(site, &format!("GET {uri}"), lines).await).await;
    for ((uri, lines), expected) in forms.into_iter().zip([2, 4, 6]) {
        send(site, &format!("PUT {uri}"), lines).await;
        for (uri, lines) in forms {
            assert_eq!(read(uri, lines).await, expected);
        }
    }
    // A handler may use either of two hosts that disagree.
    assert_eq!(read("https://h:1/x/a?q", "host: other").await, 7);
    assert_eq!(read("https://other/x/a?q", "host: h:1").await, 8);
}

#[tokio::test]
async fn a_cancelled_write_removes_its_page() {
    let site = &site(layer(&Client::in_memory()), PUBLIC);
    assert_eq!([fetch(site, "").await, fetch(site, "").await], [1, 1]);
    assert!(send(site, "PUT /a", "").now_or_never().is_none());
    assert_eq!(fetch(site, "").await, 3);
}

#[tokio::test]
async fn clearing_a_refusal_spares_a_newer_lease_and_page() {
    let layer = layer(&Client::in_memory());
    let site = &site(layer.clone(), PUBLIC);
    let begin = || {
        let mut request = Box::pin(fetch(site, ""));
        assert!((&mut request).now_or_never().is_none());
        request
    };
    fetch(site, "fail: 1").await;
    let [first, during_load, after_load] = [begin(), begin(), begin()];
    first.await;
    let load = begin();
    assert_eq!([during_load.await, load.await, after_load.await], [3, 5, 4]);
    assert_eq!((fetch(site, "").await, layer.stats().removals), (5, 0));
}

#[tokio::test]
async fn a_page_lives_as_long_as_its_headers_allow() {
    for (lines, lifetime) in [
        ("", 5),
        (PUBLIC, 10),
        ("cache-control: max-age=0, S-Maxage=1200\nage: 120", 18),
        ("cache-control: max-age=99999999999", 60),
        ("date: Sun, 06 Nov 2394 08:00:00 GMT\nexpires: Sun, 06 Nov 2394 08:07:00 GMT", 7),
    ] {
        let client = Client::in_memory();
        let site = site(layer(&client).default_ttl(minutes(5)), lines);
        for (wait, expected) in [(0, 1), (lifetime - 1, 1), (1, 2)] {
            client.advance_time(minutes(wait));
            assert_eq!(fetch(&site, "").await, expected, "{lines}");
        }
    }
    let stale = format!("{PUBLIC}\ndate: Sun, 06 Nov 1994 08:00:00 GMT");
    assert_eq!(distinct(&site(layer(&Client::in_memory()), &stale), "").await, 6);
    let site = site(layer(&Client::in_memory()), "last-modified: Sun, 06 Nov 1994 08:00:00 GMT");
    assert_eq!(distinct(&site, "").await, 6);
}

#[tokio::test]
async fn hits_keep_their_headers_and_follow_the_request() {
    let client = Client::in_memory();
    let lines = format!("{PUBLIC}\netag: \"v\"\nlink: a\nlink: é\nconnection: hop\nhop: 1");
    let site = &site(layer(&client), &lines);
    for (lines, expected) in [("fail: 1", 1), ("", 2), ("", 3), ("", 3)] {
        assert_eq!(fetch(site, lines).await, expected);
    }
    client.advance_time(minutes(2));
    let hit = send(site, "GET /a", "if-none-match: \"u\", W/\"v\"").await.into_parts().0;
    assert!(hit.status == 304 && hit.headers["cache-status"] == "crabcache; hit");
    assert!(hit.headers.get_all("link").iter().eq(["a", "é"]) && !hit.headers.contains_key("hop"));
    assert!(hit.headers["age"].to_str().unwrap().parse::<u64>().unwrap() >= 120);
    send(site, "POST /a", "fail: 1").await;
    for (lines, expected) in [
        ("if-none-match: \"u\"", 3),
        ("cache-control: max-age=500", 3),
        ("cache-control: max-age=60", 5),
        ("cache-control: no-cache", 6),
        ("cache-control: no-store", 7),
    ] {
        assert_eq!(fetch(site, lines).await, expected, "{lines}");
    }
}

#[tokio::test]
async fn an_invalidation_discards_the_page_in_progress() {
    let client = Client::in_memory();
    let site = &site(layer(&client), PUBLIC);
    let mut outdated = Box::pin(fetch(site, ""));
    assert!((&mut outdated).now_or_never().is_none());
    client.invalidate_tag("tag").await.unwrap();
    assert_eq!([outdated.await, fetch(site, "").await], [1, 2]);
}

#[tokio::test]
async fn a_stuck_request_holds_up_others_only_for_lease_wait() {
    let cache = Client::in_memory().cache("page").ttl(hours(1)).lease_wait(millis(5));
    let site = &site(CacheLayer::new(cache), PUBLIC);
    let mut stuck = Box::pin(fetch(site, ""));
    assert!((&mut stuck).now_or_never().is_none());
    assert_eq!([fetch(site, "").await, stuck.await], [2, 1]);
}

#[tokio::test]
async fn large_endless_and_broken_bodies_pass_unchanged() {
    let pieces = |count| stream::iter((0..count).map(|at: u8| io::Result::Ok(vec![at; 100])));
    let route = |body: Arc<dyn Fn() -> Body + Send + Sync>| {
        get(move || async move { (headers(PUBLIC), body()) })
    };
    let failure = || stream::iter([Err(io::Error::other("lost"))]);
    let site = &Router::new()
        .route("/10", route(Arc::new(move || Body::from_stream(pieces(10)))))
        .route("/99", route(Arc::new(move || Body::from_stream(pieces(99)))))
        .route("/broken", route(Arc::new(move || Body::from_stream(pieces(1).chain(failure())))))
        .route(
            "/live",
            route(Arc::new(move || Body::from_stream(pieces(1).chain(stream::pending())))),
        )
        .layer(layer(&Client::in_memory()).max_body_size(1000));
    for (count, status) in [(10, "fwd=miss"), (10, "hit"), (99, "fwd=bypass"), (99, "fwd=bypass")] {
        let response = send(site, &format!("GET /{count}"), "").await;
        assert_eq!(response.headers()["cache-status"], format!("crabcache; {status}"));
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(body.into_iter().eq((0..count).flat_map(|at: u8| [at; 100])));
        assert!(to_bytes(send(site, "GET /broken", "").await.into_body(), 999).await.is_err());
        let mut live = send(site, "GET /live", "").await.into_body().into_data_stream();
        assert!(
            live.next().await.unwrap().unwrap().len() == 100
                && live.next().now_or_never().is_none()
        );
    }
}
