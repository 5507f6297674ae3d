//! The HTTP layer and `#[cached]` with real servers.

use super::cancellation::cancel_at;
use super::{Outcome, connect, run, until, url};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Path;
use axum::http::Request;
use axum::routing::get;
use crabcache_client::http::{CacheLayer, PageTags};
use crabcache_client::{Client, cached, hours, millis};
use futures_util::future::try_join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use testkit::ports::free_port;
use testkit::{Node, PATIENCE, Rng, seed};
use tower_service::Service;

const PAGES: u64 = 12;
const SHARED: [(&str, &str); 1] = [("cache-control", "s-maxage=3600")];

fn layer(client: &Client) -> CacheLayer {
    CacheLayer::new(client.cache("page").ttl(hours(1)).lease_wait(PATIENCE).near_cache(4))
}

/// Returns the number in the body, and whether the page was cached.
async fn fetch(site: &Router, page: u64) -> Outcome<(u64, bool)> {
    let response = site.clone().call(Request::get(format!("/{page}")).body(Body::empty())?).await?;
    assert_eq!(response.status(), 200);
    let is_hit = response.headers()["cache-status"] == "crabcache; hit";
    Ok((str::from_utf8(&to_bytes(response.into_body(), 99).await?)?.parse()?, is_hit))
}

#[test]
fn one_request_of_all_clients_loads_a_page() {
    let (node, calls) = (Node::start(&[]), Arc::new(AtomicU64::new(0)));
    run(async {
        let url = url(node.address().port());
        let layers: Vec<_> =
            try_join_all((0..4).map(|_| connect(&url))).await?.iter().map(layer).collect();
        let all = layers.clone();
        let handler = get(move || async move {
            let call = calls.fetch_add(1, SeqCst) + 1;
            while all.iter().any(|layer| layer.stats().misses < 50) {
                tokio::time::sleep(millis(5)).await;
            }
            (SHARED, call.to_string())
        });
        let site = |layer| Router::new().route("/0", handler.clone()).layer(layer);
        let sites: Vec<_> = layers.into_iter().map(site).collect();
        let requests = try_join_all((0..200).map(|at| fetch(&sites[at % 4], 0)));
        assert!(tokio::time::timeout(PATIENCE, requests).await??.iter().all(|page| page.0 == 1));
        Ok(())
    });
}

#[test]
fn slow_requests_do_not_hold_up_other_pages_during_an_outage() {
    run(async {
        let client = Client::builder(url(free_port())).connect_lazy()?;
        let layer = CacheLayer::new(client.cache("page").ttl(hours(1)).lease_wait(hours(1)));
        let site = Router::new()
            .route("/0", get(async || (SHARED, "7")))
            .route("/{poll}", get(std::future::pending::<()>))
            .layer(layer.clone());
        for poll in 1..=40 {
            let site = site.clone();
            tokio::spawn(async move { fetch(&site, poll).await });
        }
        until("long polls", async || layer.stats().loads >= 32).await;
        assert_eq!(tokio::time::timeout(PATIENCE, fetch(&site, 0)).await??, (7, false));
        Ok(())
    });
}

#[test]
fn the_example_of_the_manual_is_the_one_that_is_compiled() {
    let manual = include_str!("../../../docs/use/rust-web.md").split("```rust\n").nth(1);
    let example = manual.and_then(|rest| rest.split("```").next()).expect("an example");
    assert!(include_str!("../../../crates/client/examples/web.rs").contains(example));
}

static VERSION: AtomicU64 = AtomicU64::new(0);

#[cached(name = "version", ttl = "1h", tags("all"), invalidate = forget_version)]
async fn version(_page: u64) -> std::io::Result<u64> {
    let version = VERSION.load(SeqCst);
    tokio::task::yield_now().await;
    Ok(version)
}

async fn show(Path(page): Path<u64>, tags: PageTags) -> impl axum::response::IntoResponse {
    tags.add("all").await;
    (SHARED, version(page).await.expect("no error").to_string())
}

/// Changes all pages and requests each of them twice. Returns how many were then cached.
async fn change_and_request(client: &Client, site: &Router) -> u64 {
    let (current, mut hits) = (VERSION.fetch_add(1, SeqCst) + 1, 0);
    let _ = client.invalidate_tag("all").await;
    for _ in 0..2 {
        let pages = try_join_all((0..PAGES).map(|page| fetch(site, page))).await.expect("pages");
        assert!(pages.iter().all(|page| page.0 == current), "{pages:?} is not {current}");
        hits = pages.iter().filter(|page| page.1).count() as u64;
    }
    hits
}

async fn until_cached(client: &Client, site: &Router, pages: u64) {
    until("cached pages", async || change_and_request(client, site).await == pages).await;
}

async fn cancel_requests(client: &Client, site: &Router) -> Outcome {
    println!("CRABCACHE_SEED={}", seed());
    let random = &mut Rng::with_seed(seed());
    for point in 1.. {
        let current = VERSION.fetch_add(1, SeqCst) + 1;
        cancel_at(point, random, forget_version(0)).await;
        assert_eq!(version(0).await?, current);
        let _ = client.invalidate_tag("all").await;
        let has_completed = cancel_at(point, random, fetch(site, 0)).await.is_some();
        assert_eq!(fetch(site, 0).await?.0, current);
        if has_completed {
            break;
        }
    }
    Ok(())
}

mod quiet {
    use super::{
        Client, PAGES, Router, cancel_requests, get, layer, run, show, until, until_cached, url,
    };
    use testkit::nodes::Nodes;

    /// A process has one global client, so this is the only test here that may use `#[cached]`.
    #[test]
    fn every_request_is_served_through_a_failover_and_an_outage() {
        let mut nodes = Nodes::with_default_timeouts(3, &[]);
        nodes.until_well();
        run(async {
            let client = &Client::builder(url(nodes.port(1))).connect_lazy()?;
            assert!(client.set_global());
            let site = &Router::new().route("/{page}", get(show)).layer(layer(client));
            until_cached(client, site, PAGES).await;
            cancel_requests(client, site).await?;

            let sentinels = [1, 2, 3].map(|it| format!("127.0.0.1:{}", nodes.sentinel_port(it)));
            let jobs =
                Client::builder(format!("redis+sentinel://{}/mymaster", sentinels.join(",")))
                    .connect_lazy()?;
            let write = jobs.command("INCR").key("jobs");
            until("a write", async || write.send().await.is_ok()).await;
            let address = jobs.health().pop().expect("the primary").address;
            let is_primary =
                |it: &u16| address.ends_with(&format!(":{}", nodes.standalone_port(*it)));
            let primary = (1..=3).find(is_primary).expect("a node");

            nodes.kill(primary);
            until_cached(client, site, PAGES).await;
            until("a write through Sentinel", async || write.send().await.is_ok()).await;
            (1..=3).filter(|it| *it != primary).for_each(|it| nodes.pause(it));
            until_cached(client, site, 0).await;
            (1..=3).filter(|it| *it != primary).for_each(|it| nodes.kill(it));
            until_cached(client, site, 0).await;
            (1..=3).for_each(|it| nodes.start_one(it));
            until_cached(client, site, PAGES).await;
            Ok(())
        });
    }
}
