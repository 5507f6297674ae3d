//! The memory that a walk takes for a huge value.

use crate::engine_ops::generate::START_MS;
use crate::engine_ops::run;
use crate::engine_replica::engine;
use crabcache_engine::engine::{WalkChunk, WalkStep};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;

#[test]
fn a_walk_does_not_copy_a_huge_filter() {
    let ([primary, replica], now) =
        ([4, 2].map(|it| engine(it, &Default::default())), Time(START_MS));
    for line in ["BF.RESERVE {a}f 0.01 2000000", "EXPIRE {a}f 100"] {
        let words = Vec::from_iter(line.split(' ').map(|word| word.as_bytes().to_vec()));
        run(&primary, &words, now);
    }
    let group = primary.key(b"{a}f").group();
    let (walk, mut chunk) = (primary.begin_walk(group), WalkChunk::default());
    while primary.walk_step(walk, now, &mut chunk) == WalkStep::More {}
    assert!(chunk.bytes.len() < 100 && chunk.len() > 2_000_000, "{} bytes", chunk.bytes.len());
    let behind = chunk.bytes.len() - chunk.values[0].0;
    assert_eq!((behind, Effect::bytes_behind_value(&chunk.bytes)), (8, 8));
    replica.become_replica(group);
    replica.begin_copy(group);
    assert_eq!(replica.copy_at(group, &chunk.parts().concat().into(), Time(0)), Ok(()));
}
