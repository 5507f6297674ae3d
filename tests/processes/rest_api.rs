//! The REST API in a cluster: every node serves every key.

use serde_json::json;
use testkit::demo::Demo;
use testkit::rest::Http;

#[test]
fn every_node_of_the_demo_serves_every_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let demo = Demo::start(dir.path());
    let mut nodes = [1, 2, 3].map(|node| Http::connect(demo.base + 800 + node));
    for query in ["", "?db=5"] {
        for (count, http) in (1..).zip(&mut nodes) {
            let entry = |key| json!({ "op": "increment", "key": key, "ttl": "1h" });
            let batch = json!(["a", "b", "c", "d"].map(entry)).to_string();
            let outcomes = http.call(&format!("POST /v1/batch{query}"), &[], batch).json();
            assert_eq!(outcomes, json!(vec![json!({ "status": 200, "value": count }); 4]));
            let read = http.call(&format!("GET /v1/keys/a{query}"), &[], "");
            assert_eq!(read.json(), count);
            assert!(read.header("crab-ttl-ms").is_some());
        }
    }
    let large = vec![7; 3 << 20];
    for writer in 0..3 {
        assert_eq!(nodes[writer].call("PUT /v1/keys/large", &[], &large).status, 204);
        assert!(nodes[(writer + 1) % 3].call("GET /v1/keys/large", &[], "").body == large);
    }
    demo.stop();
}
