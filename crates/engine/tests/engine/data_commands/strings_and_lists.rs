//! Strings, their bits, and lists.

use super::check;

#[test]
fn negative_value_overflows_an_unsigned_field() {
    check(
        "BITFIELD s OVERFLOW SAT SET u8 0 -1 GET u8 0 => [0 255]
         BITFIELD s OVERFLOW FAIL SET u8 0 -1 OVERFLOW WRAP SET u8 0 -2 GET u8 0 => [nil 255 254]
         BITFIELD s OVERFLOW SAT INCRBY u8 0 -999 SET i8 0 -999 GET i8 0 => [0 0 -128]",
    );
}

#[test]
fn bitpos_clamps_negative_bounds_before_comparing_them() {
    check(
        "SET s a
         BITPOS s 1 -2 -12 => 1
         BITCOUNT s -2 -12 => 0",
    );
}

#[test]
fn invalid_bit_ranges_are_refused() {
    check(
        "BITPOS s 0 1 x y => ERR syntax error
         BITPOS s 0 1 x BIT => ERR value is not an integer or out of range
         BITCOUNT s 1 x y => ERR value is not an integer or out of range
         BITCOUNT s x 1 BIT y => ERR syntax error",
    );
}

#[test]
fn bitop_differences_need_two_sources() {
    for op in ["DIFF", "DIFF1", "ANDOR"] {
        check(&format!(
            "BITOP {op} d s => ERR BITOP {op} must be called with at least two source keys."
        ));
    }
}

#[test]
fn lcs_refuses_other_types_and_long_strings() {
    let (longest, too_long) = ("a".repeat(4095), "a".repeat(4096));
    check(&format!(
        "RPUSH l a
         MSET a {longest} b {too_long}
         LCS l a => ERR The specified keys must contain string values
         LCS a a LEN => 4095
         LCS a b LEN => \
             ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"
    ));
}

#[test]
fn key_is_checked_before_a_list_index() {
    check(
        "LINDEX l x => nil
         LSET l x v => ERR no such key
         RPUSH l a
         LINDEX l x => ERR value is not an integer or out of range
         LSET l x v => ERR value is not an integer or out of range
         SET l v
         LINDEX l x => WRONGTYPE Operation against a key holding the wrong kind of value",
    );
}
