//! A full cache is upgraded from a release that does not compress.

use super::{previous_release, start_release_with, upgrade_node};
use crate::compression::{BATCH, LIMIT, PLAIN_ROWS, held, wait_until_within_limit, write};

#[test]
fn old_nodes_stay_within_their_limit_and_the_upgraded_cache_doubles() {
    let Some(previous) = previous_release() else { return };
    let mut nodes = start_release_with(&previous, &[&format!("memory.max_memory={LIMIT}")]);
    let mut written = 0;
    for upgraded in 0..=3 {
        if upgraded > 0 {
            upgrade_node(&mut nodes, upgraded);
            nodes.operate(upgraded, &["rebalance"]);
            nodes.until_well();
        }
        let (mut client, factor) = (nodes.plain(1), if upgraded == 3 { 4 } else { 2 });
        for _ in 0..factor * PLAIN_ROWS / BATCH {
            write(&mut client, "row", written);
            written += BATCH;
        }
        (1..=3).for_each(|number| wait_until_within_limit(&nodes, number));
        let rows = held(&nodes, 3, "row", written);
        println!("{rows} of {PLAIN_ROWS} rows after {upgraded} upgrades");
        let least = if upgraded == 3 { 2 * PLAIN_ROWS } else { PLAIN_ROWS * 2 / 3 };
        assert!(rows >= least, "{rows} rows after {upgraded} upgrades");
    }
}
