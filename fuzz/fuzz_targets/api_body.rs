//! Any bytes as a batch or pipeline of the REST API: a worker receives exactly the commands that
//! were counted, so that replies cannot reach the wrong request.

#![no_main]

use crabcache::api::decode::{batch_commands, pipeline_commands};
use crabcache_protocol::resp::{split_command, value_end};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|body: &[u8]| {
    for (bytes, count) in [batch_commands(body), pipeline_commands(body)].into_iter().flatten() {
        assert!(bytes.len() <= 8 * body.len(), "the commands are much larger than the body");
        let mut at = 0;
        for _ in 0..count {
            let end = value_end(&bytes, at).expect("a complete command");
            let words = split_command(&bytes[at..end]).expect("an array of strings");
            let name = words.first().expect("a name").to_ascii_lowercase();
            assert!(![&b"select"[..], b"auth", b"hello", b"subscribe"].contains(&&name[..]));
            at = end;
        }
        assert_eq!(at, bytes.len());
    }
});
