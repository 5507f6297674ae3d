//! Hashes and the TTLs of their fields.

use super::check;

#[test]
fn commands_see_their_own_changes_of_a_repeated_field() {
    check(
        "HSET h f v g w k x other y
         HEXPIRE h 100 NX FIELDS 2 f f => [1 0]
         HEXPIRE h 200 GT FIELDS 2 f f => [1 0]
         HPERSIST h FIELDS 2 f f => [1 -1]
         HGETEX h EX 100 FIELDS 2 f f => [v v]
         HGETEX h PXAT 1 FIELDS 2 f f => [v nil]
         HEXPIRE h 0 FIELDS 2 g g => [2 -2]
         HGETDEL h FIELDS 2 k k => [x nil]
         HGETALL h => [other y]",
    );
}

#[test]
fn writes_do_not_find_a_hash_whose_fields_have_all_expired() {
    for case in [
        "HSET h new 1 => 1\nTTL h => -1\nHLEN h => 1",
        "HINCRBY h f 5 => 5\nTTL h => -1",
        "HSETEX h NX FIELDS 1 a 1 => 1\nTTL h => -1",
        "HSETNX h f 1 => 1\nTTL h => -1",
        "HINCRBYFLOAT h f 0.5 => 0.5\nTTL h => -1",
        "HSETEX h FIELDS 1 a 1 => 1\nTTL h => -1",
        "HGETEX h PERSIST FIELDS 1 f => [nil]\nEXISTS h => 0",
    ] {
        check(&format!(
            "HSET h f 1 g 2
             EXPIRE h 1000
             HPEXPIRE h 10 FIELDS 1 f
             HPEXPIRE h 20 FIELDS 1 g
             + 19
             EXISTS h => 1
             + 1
             {case}"
        ));
    }
}

#[test]
fn hsetex_can_depend_on_the_key() {
    check(
        "HSETEX h XX FIELDS 1 a 1 => 0
         HSETEX h NX FXX FIELDS 1 a 1 => 0
         HSETEX h NX EX 10 FIELDS 1 a 1 => 1
         HSETEX h NX FIELDS 1 b 1 => 0
         HSETEX h XX KEEPTTL FIELDS 1 a 2 => 1
         HTTL h FIELDS 2 a b => [10 -2]
         HSETEX h NX XX FIELDS 1 a 1 => ERR Only one of XX or NX arguments can be specified",
    );
}

#[test]
fn options_may_follow_the_fields() {
    check(
        "HSETEX h FIELDS 2 a 1 ex 2 EX 100 FNX => 1
         HEXPIRE h 50 FIELDS 2 a nx GT => [0 -2]
         HGETEX h FIELDS 1 ex PERSIST => [2]
         HTTL h FIELDS 2 a ex => [100 -1]",
    );
}

#[test]
fn invalid_field_options_are_refused() {
    check(
        "HEXPIRE h -1 FIELDS 1 a => ERR invalid expire time, must be >= 0
         HEXPIRE h 9 NX XX FIELDS 1 a => ERR Multiple condition flags specified
         HEXPIRE h 9 NX XX GT => ERR missing FIELDS argument
         HEXPIRE h 9 FIELDS 2 a => ERR wrong number of arguments
         HEXPIRE h 9 FIELDS 1 a b => ERR unknown argument: b
         HEXPIRE h 9 FIELDS 1 a FIELDS 1 b => ERR FIELDS keyword specified multiple times
         HTTL h FIELDS 0 a => ERR Number of fields must be a positive integer
         HGETEX h FIELDS 1 a EX => ERR missing expire time
         HSETEX h FIELDS 9223372036854775807 a 1 => ERR wrong number of arguments",
    );
}
