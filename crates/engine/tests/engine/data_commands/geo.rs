//! Geospatial commands.

use super::{START, check, engine};
use crate::engine_ops::{run, run_by, words};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::limits::POLYGON_VERTICES_MAX;
use crabcache_protocol::resp::{Encoder, Output, Version};

const SICILY: &str = "GEOADD g 13.361389 38.115556 p 15.087269 37.502669 c 0 0 z";

#[test]
fn geoadd_sees_its_own_changes_of_a_repeated_member() {
    check(
        "GEOADD g 1 1 a
         GEOADD g CH 2 2 a 1 1 a => 2
         GEOHASH g a => [s00twy01mt0]
         GEOADD g NX 1 1 b 2 2 b => 1
         GEODIST g a b => 0.0000
         GEOADD g 3 3 c 4 4 c => 1",
    );
}

#[test]
fn coordinates_are_doubles_in_resp3() {
    let engine = engine();
    run(&engine, &words(SICILY), START);
    let resp2 = "*2\r\n$20\r\n13.36138933897018433\r\n$20\r\n38.11555639549629859\r\n";
    let resp3 = "*2\r\n,13.36138933897018433\r\n,38.11555639549629859\r\n";
    for command in ["GEOPOS g p", "GEOSEARCH g FROMMEMBER p BYRADIUS 1 m WITHCOORD"] {
        for (version, expected) in [(Version::Resp2, resp2), (Version::Resp3, resp3)] {
            let mut out = Output::new();
            run_by(&words(command), START, |command, unused| {
                engine.execute(command, START, &mut Encoder::new(&mut out, version));
                unused.null();
            });
            let reply = String::from_utf8_lossy(out.as_one().expect("a short reply"));
            assert!(reply.ends_with(expected), "{command}: {reply}");
        }
    }
}

#[test]
fn stored_distances_have_the_digits_of_redis() {
    check(&format!(
        "{SICILY}
         GEOSEARCHSTORE d g FROMMEMBER p BYRADIUS 9000 km STOREDIST => 3
         ZRANGE d 0 -1 WITHSCORES => [p 0 c 166.27415156960032 z 4454.733020417085]"
    ));
}

#[test]
fn polygon_search_finds_what_is_inside() {
    let too_many = POLYGON_VERTICES_MAX + 1;
    let vertices = "1 1 ".repeat(too_many);
    check(&format!(
        "{SICILY}
         GEOSEARCH g BYPOLYGON 3 12 36 16 36 14 40 WITHDIST ASC => [[c 97637.4969] [p 102521.0459]]
         GEOSEARCH g BYPOLYGON 5 12 40 12 36 16 36 16 40 13.4 37 ASC => [c]
         GEOSEARCHSTORE d g BYPOLYGON 4 -1 -1 1 -1 1 1 -1 1 => 1
         ZRANGE d 0 -1 => [z]
         GEOSEARCH g FROMMEMBER p BYPOLYGON 3 12 36 16 36 14 40 => ERR syntax error
         GEOSEARCH g BYPOLYGON 3 12 36 16 36 14 => \
             ERR GEOSEARCH BYPOLYGON must have at least 3 vertices
         GEOSEARCH g BYPOLYGON 3 12 36 16 36 14 99 => \
             ERR invalid longitude,latitude pair 14.000000,99.000000
         GEOSEARCH g BYPOLYGON {too_many} {vertices} => \
             ERR GEOSEARCH BYPOLYGON can have at most 4096 vertices"
    ));
}
