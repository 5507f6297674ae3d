//! Any ACL file: it is refused or parsed, and what ACL SAVE would write means the same.

#![no_main]

use crabcache_common::acl::{Definitions, Edit};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let from_file = str::from_utf8(input).ok().and_then(|text| Definitions::parse_file(text).ok());
    // The same bytes as the arguments of ACL SETUSER, which may contain blanks.
    let rules: Vec<Vec<u8>> = input.split(|byte| *byte == b'\n').map(Vec::from).collect();
    let edit = Edit::Set { name: b"app".into(), rules: rules.into() };
    for users in from_file.into_iter().chain(Definitions::default().edited(&edit)) {
        assert_eq!(Definitions::parse_file(&users.file()).as_ref(), Ok(&users));
    }
});
