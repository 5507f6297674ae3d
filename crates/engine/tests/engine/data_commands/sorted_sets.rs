//! Sorted sets.

use super::check;

#[test]
fn rank_can_include_the_score() {
    check(
        "ZADD z 1.5 a 2 b
         ZRANK z a WITHSCORE => [0 1.5]
         ZREVRANK z a WITHSCORE => [1 1.5]
         ZRANK z missing WITHSCORE => nil
         ZRANK z a WITHSCORES => ERR syntax error
         ZRANK z a WITHSCORE x => ERR wrong number of arguments for 'zrank' command",
    );
}

#[test]
fn range_by_rank_accepts_only_a_limit_that_limits_nothing() {
    check(
        "ZADD z 1 a 2 b
         ZRANGE z 0 -1 LIMIT 1 -1 => [a b]
         ZRANGE z 0 -1 LIMIT 0 1 => ERR syntax error, LIMIT is only supported in combination \
             with either BYSCORE or BYLEX",
    );
}

#[test]
fn number_of_keys_is_checked() {
    check(
        "ZINTERCARD x z => ERR value is not an integer or out of range
         ZINTERCARD 2 z => ERR syntax error
         ZMPOP 3 z MIN => ERR syntax error
         SINTERCARD 2 s => ERR Number of keys can't be greater than number of args
         SINTERCARD 1 s LIMIT 1 LIMIT 2 => 0",
    );
}

#[test]
fn scan_can_omit_scores() {
    check(
        "ZADD z 1 a 2 b
         ZSCAN z 0 NOSCORES => [0 [a b]]
         ZSCAN z 0 NOVALUES => ERR NOVALUES option can only be used in HSCAN",
    );
}

#[test]
fn large_whole_scores_have_all_digits() {
    check(
        "ZADD z 1e16 a 1700000000123456789 b -4611686018427387904 c 5e18 d
         ZMSCORE z a b c d => [10000000000000000 1700000000123456768 -4611686018427387904 5e+18]",
    );
}

#[test]
fn scores_must_fit_a_double_but_bounds_need_not() {
    let huge = "9".repeat(320);
    check(&format!(
        "ZINCRBY z {huge} a => ERR value is not a valid float
         ZADD z 1e-400 a => ERR value is not a valid float
         ZADD z 0e-400 a 4e-324 b inf c => 3
         ZUNION 1 z WEIGHTS 1e400 => ERR weight value is not a float
         ZCOUNT z -1e400 1e400 => 3
         ZCOUNT z ( 1 => 1"
    ));
}

#[test]
fn scores_may_be_hexadecimal() {
    check(
        "ZADD z 0x0p+0 a -0X1.8p1 b 0xe c 0x1p-1074 d 0x1.fffffffffffffp1023 e
         ZMSCORE z a b c d e => [0 -3 14 5e-324 1.7976931348623157e+308]
         ZCOUNT z 0x1 0x10 => 1
         ZADD z 0xep1024 a => ERR value is not a valid float
         ZADD z 0xep-2000 a => ERR value is not a valid float
         ZADD z 0x a => ERR value is not a valid float
         BZPOPMIN z 0x7FFFFFFFFFFFFF => ERR timeout is out of range",
    );
}

#[test]
fn scores_are_added_from_the_smallest_set_on() {
    check(
        "ZADD three 0.1 m 0 x 0 y
         ZADD two 0.2 m 0 x
         ZADD one 0.3 m
         ZINTER 3 three two one WITHSCORES => [m 0.6]
         ZUNION 3 three two one WITHSCORES => [x 0 y 0 m 0.6]
         ZUNION 3 three two one WEIGHTS inf -inf inf WITHSCORES => [x 0 y 0 m inf]
         ZUNION 3 three two one WEIGHTS inf -inf -inf WITHSCORES => [m 0 x 0 y 0]
         ZDIFF 3 three one two => [y]
         ZDIFF 2 two three => []",
    );
}

#[test]
fn negative_zero_sorts_as_zero() {
    check(
        "ZADD z -1 b 1 a
         ZUNION 1 z WEIGHTS 0 WITHSCORES => [a 0 b -0]
         ZINTER 1 z WEIGHTS 0 => [a b]",
    );
}

#[test]
fn aggregate_count_adds_weights() {
    check(
        "ZADD y 5 a 7 b
         SADD s b
         ZUNION 2 y s AGGREGATE COUNT WITHSCORES => [a 1 b 2]
         ZINTERSTORE d 2 y s WEIGHTS 2 3 AGGREGATE COUNT => 1
         ZSCORE d b => 5",
    );
}
