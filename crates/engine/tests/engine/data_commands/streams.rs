//! Streams and consumer groups.

use super::check;

/// Entries 1 to 4, of which group `g` has read none.
const FOUR: &str = "XADD s 1 f a\nXADD s 2 f b\nXADD s 3 f c\nXADD s 4 f d\nXGROUP CREATE s g 0";

#[test]
fn plus_reads_the_last_entry() {
    check(&format!(
        "{FOUR}
         XREAD COUNT 9 STREAMS s missing + + => [s [[4-0 [f d]]]]
         XDEL s 4
         XREAD STREAMS s + => [s [[3-0 [f c]]]]
         XTRIM s MAXLEN 0
         XREAD STREAMS s + => nil"
    ));
}

#[test]
fn lag_does_not_count_removed_entries() {
    let group = "[[name g consumers 1 pending 0 last-delivered-id";
    for (removal, lag) in [("XTRIM s MAXLEN 1", "1"), ("XDEL s 3", "nil"), ("XDEL s 1 2", "2")] {
        check(&format!(
            "{FOUR}
             XREADGROUP GROUP g c NOACK COUNT 1 STREAMS s >
             {removal}
             XINFO GROUPS s => {group} 1-0 entries-read 1 lag {lag}]]
             XREADGROUP GROUP g c NOACK STREAMS s >
             XINFO GROUPS s => {group} 4-0 entries-read 4 lag 0]]
             XADD s 5 f e
             XINFO GROUPS s => {group} 4-0 entries-read 4 lag 1]]"
        ));
    }
}

#[test]
fn acked_trims_only_what_all_groups_have_acknowledged() {
    check(&format!(
        "{FOUR}
         XTRIM s MAXLEN 0 ACKED => 0
         XREADGROUP GROUP g c COUNT 3 STREAMS s >
         XACK s g 1 3
         XGROUP CREATE s slow 2
         XTRIM s MAXLEN 0 ACKED => 1
         XGROUP DESTROY s slow
         XTRIM s MINID 3 ACKED => 0
         XADD s ACKED MAXLEN 1 5 f e
         XRANGE s - + => [[2-0 [f b]] [4-0 [f d]] [5-0 [f e]]]
         XINFO GROUPS s => \
             [[name g consumers 1 pending 1 last-delivered-id 3-0 entries-read 3 lag 2]]
         XGROUP DESTROY s g
         XTRIM s MAXLEN ~ 0 LIMIT 2 ACKED => 2
         XTRIM s MAXLEN 0 ACKED DELREF => ERR syntax error"
    ));
}

#[test]
fn delref_also_trims_pending_entries() {
    check(&format!(
        "{FOUR}
         XREADGROUP GROUP g c STREAMS s >
         XTRIM s MAXLEN 3 KEEPREF => 1
         XTRIM s DELREF MINID 3 => 1
         XADD s DELREF MAXLEN 2 5 f e
         XPENDING s g - + 9 => [[1-0 c 0 1] [4-0 c 0 1]]"
    ));
}

#[test]
fn claim_returns_the_longest_idle_entries_before_new_ones() {
    check(&format!(
        "{FOUR}
         XREADGROUP GROUP g a COUNT 3 STREAMS s >
         XCLAIM s g a 0 2 IDLE 500
         XCLAIM s g a 0 3 IDLE 900
         XREADGROUP GROUP g b CLAIM 100 STREAMS s > => \
             [s [[3-0 [f c] 900 2] [2-0 [f b] 500 2] [4-0 [f d] 0 0]]]
         XPENDING s g - + 9 => [[1-0 a 0 1] [2-0 b 0 3] [3-0 b 0 3] [4-0 b 0 1]]
         + 99
         XREADGROUP GROUP g c CLAIM 100 STREAMS s > => nil
         + 1
         XDEL s 1
         XADD s 5 f e
         XREADGROUP GROUP g c CLAIM 100 COUNT 1 STREAMS s > => [s [[2-0 [f b] 100 3]]]
         XREADGROUP GROUP g c CLAIM 0 STREAMS s 0 => [s [[2-0 [f b]]]]
         XREAD CLAIM 1 STREAMS s 0 => \
             ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead."
    ));
}

#[test]
fn acked_reports_references_to_missing_entries() {
    check(
        "XGROUP CREATE s g 0 MKSTREAM
         XADD s 1 a b
         XREADGROUP GROUP g c STREAMS s >
         XDEL s 1
         XDELEX s ACKED IDS 3 1 0-5 3 => [2 -1 2]
         XGROUP CREATE s unread 0
         XACKDEL s g ACKED IDS 2 1 1 => [2 -1]",
    );
}

#[test]
fn history_excludes_what_the_same_command_delivers_later() {
    check(
        "XADD s 1 a b
         XADD s 2 c d
         XGROUP CREATE s g 0
         XCLAIM s g c 0 2 FORCE
         XREADGROUP GROUP g c COUNT 1 STREAMS s s 0 > => [s [[2-0 [c d]]] s [[1-0 [a b]]]]",
    );
}
