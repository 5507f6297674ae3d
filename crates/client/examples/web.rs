//! An axum application with cached pages and a cached function. It needs the feature `http`.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::{get, put};
use crabcache_client::http::{CacheLayer, PageTags};
use crabcache_client::{BoxError, Client, ClientBuilder, cached, minutes};
use std::{collections::HashMap, sync::Arc};
use tokio::{net::TcpListener, sync::Mutex};

#[derive(Clone)]
struct Shop {
    client: Client,
    names: Arc<Mutex<HashMap<u64, String>>>, // your database
}

#[cached(name = "product", ttl = "5m", skip(shop), tags("product:{id}"))]
async fn name_of(shop: &Shop, id: u64) -> Result<String, StatusCode> {
    shop.names.lock().await.get(&id).cloned().ok_or(StatusCode::NOT_FOUND)
}

async fn show(State(shop): State<Shop>, Path(id): Path<u64>, tags: PageTags) -> impl IntoResponse {
    tags.add(format!("product:{id}")).await; // before reading the data
    ([("cache-control", "max-age=0, s-maxage=300")], name_of(&shop, id).await)
}

async fn rename(State(shop): State<Shop>, Path(id): Path<u64>, name: String) -> StatusCode {
    shop.names.lock().await.insert(id, name);
    // Invalidates the result and the page. After an error, the client keeps trying.
    let invalidated = shop.client.invalidate_tag(format!("product:{id}")).await;
    if invalidated.is_ok() { StatusCode::OK } else { StatusCode::ACCEPTED }
}

fn app(client: Client) -> Router {
    client.set_global(); // for #[cached]
    Router::new()
        .route("/products/{id}", get(show))
        .layer(CacheLayer::new(client.cache("page").ttl(minutes(10))))
        .route("/products/{id}/name", put(rename))
        .with_state(Shop { client, names: Arc::default() })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let client = match std::env::var_os("CRABCACHE_URL") {
        Some(_) => ClientBuilder::from_env()?.connect_lazy()?, // starts even if the cache is down
        None => Client::in_memory(),
    };
    let address = std::env::args().nth(1).unwrap_or("127.0.0.1:3000".into());
    let listener = TcpListener::bind(address).await?;
    println!("listening on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, app(client)).await?)
}

#[tokio::test]
async fn runs() -> Result<(), BoxError> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, app(Client::in_memory())).into_future());
    let get = "GET /products/7 HTTP/1.0\r\n\r\n";
    for (request, expected) in [
        (get, ["404", "fwd=miss"]),
        ("PUT /products/7/name HTTP/1.0\r\ncontent-length: 4\r\n\r\nCrab", ["200", "OK"]),
        (get, ["Crab", "fwd=miss"]),
        (get, ["Crab", "hit"]),
    ] {
        let (mut socket, mut reply) =
            (tokio::net::TcpStream::connect(address).await?, String::new());
        socket.write_all(request.as_bytes()).await?;
        socket.read_to_string(&mut reply).await?;
        assert!(expected.iter().all(|text| reply.contains(text)), "{reply}");
    }
    Ok(())
}
