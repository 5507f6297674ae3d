//! SORT.

use super::check;

#[test]
fn desc_reverses_what_is_not_sorted() {
    check(
        "RPUSH l b c a
         SORT l BY nosort DESC => [a c b]
         SORT l BY nosort DESC LIMIT 1 1 => [c]
         ZADD z 1 b 2 a
         SORT z BY nosort DESC => [a b]
         SADD s b a c
         SORT s BY nosort DESC STORE l
         LRANGE l 0 -1 => [c b a]",
    );
}

#[test]
fn negative_zero_equals_zero() {
    check(
        "RPUSH l 0 -0 +0
         SORT l => [+0 -0 0]",
    );
}
