//! Which error an invalid command gets.

use super::check;

#[test]
fn counts_that_cannot_be_negated_or_doubled_are_refused() {
    let (min, max) = (i64::MIN, i64::MAX);
    check(&format!(
        "LREM l {min} a => ERR value is out of range, value must between -{max} and {max}
         LREM l -{max} a => 0
         HRANDFIELD h {max} WITHVALUES => ERR value is out of range
         ZRANDMEMBER z {max} WITHSCORES => ERR value is out of range
         ZRANDMEMBER z {max} => []"
    ));
}

#[test]
fn bitfield_ro_reports_invalid_arguments_before_writes() {
    check(
        "BITFIELD_RO s SET u8 0 1 junk => ERR syntax error
         BITFIELD_RO s SET u8 0 1 GET u8 0 => ERR BITFIELD_RO only supports the GET subcommand",
    );
}

#[test]
fn blocking_pops_check_their_timeout_last() {
    check(
        "BLMPOP -1 1 l LEFT COUNT 0 => ERR count should be greater than 0
         BZMPOP -1 1 z MIN COUNT 0 => ERR count should be greater than 0
         BZMPOP -1 1 z MIN COUNT 1 => ERR timeout is negative",
    );
}

#[test]
fn conditional_deletions_need_a_string() {
    check(
        "RPUSH l a
         DELEX l IFEQ a => ERR Key should be of string type if conditions are specified
         DELIFEQ l a => WRONGTYPE Operation against a key holding the wrong kind of value
         SET s a
         DELIFEQ s b => 0
         DELIFEQ s a => 1
         DELIFEQ s a => 0",
    );
}
