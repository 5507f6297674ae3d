//! What a backup holds besides keys. It follows the end marker, from format version 6 on.
//!
//! ```text
//! for each section:  tag u8 | length u32 | bytes        numbers little-endian
//! at the end:        tag 0 | CRC-32 of all before it
//! ```

use crate::limits::BACKUP_APPENDIX_BYTES_MAX;
use crate::wal::indexes;
use cluster::control::Indexes;
use std::collections::BTreeMap;

const END: u8 = 0;
/// A payload of FUNCTION DUMP.
const FUNCTIONS: u8 = 1;
/// A line `NAME RULE…` for each user.
const USERS: u8 = 2;
/// A line `NAME VALUE` for each setting.
const SETTINGS: u8 = 3;
/// The content of the file of [`indexes`], from format version 12 on.
const INDEXES: u8 = 4;

/// The state of a server other than its keys. `None` means that a section was not saved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Appendix {
    /// The source of each function library.
    pub functions: Option<Vec<Vec<u8>>>,
    /// The rules of each user, including password hashes, as ACL LIST shows them.
    pub users: Option<BTreeMap<String, String>>,
    /// The cluster settings that can be changed.
    pub settings: Option<BTreeMap<String, String>>,
    /// The search indexes. The section is left out if there are none.
    pub indexes: Option<Indexes>,
}

impl Appendix {
    /// The libraries as FUNCTION DUMP returns them.
    pub(super) fn function_dump(&self) -> Option<Vec<u8>> {
        Some(rdb::dump_functions(self.functions.as_ref()?.iter().map(Vec::as_slice)))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (tag, bytes) in [
            (FUNCTIONS, self.function_dump()),
            (USERS, self.users.as_ref().map(encode_lines)),
            (SETTINGS, self.settings.as_ref().map(encode_lines)),
            (INDEXES, self.indexes.as_ref().map(indexes::encode)),
        ] {
            let Some(bytes) = bytes else { continue };
            out.push(tag);
            out.extend((bytes.len() as u32).to_le_bytes());
            out.extend(bytes);
        }
        out.push(END);
        out.extend(crc32fast::hash(&out).to_le_bytes());
        out
    }

    /// `None` unless the bytes are exactly one valid appendix.
    pub(super) fn decode(bytes: &[u8]) -> Option<Appendix> {
        let (mut rest, sum) = bytes.split_last_chunk()?;
        if bytes.len() as u64 > BACKUP_APPENDIX_BYTES_MAX
            || crc32fast::hash(rest) != u32::from_le_bytes(*sum)
        {
            return None;
        }
        let mut appendix = Appendix::default();
        while rest != [END] {
            let tag = *rest.split_off_first()?;
            let length = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
            let body = rest.split_off(..length as usize)?;
            match tag {
                FUNCTIONS => {
                    let sources = rdb::load_functions(body, BACKUP_APPENDIX_BYTES_MAX);
                    appendix.functions = Some(sources.ok()?);
                }
                USERS => appendix.users = Some(decode_lines(body)?),
                SETTINGS => appendix.settings = Some(decode_lines(body)?),
                INDEXES => appendix.indexes = Some(indexes::decode(body).ok()?),
                _ => return None,
            }
        }
        Some(appendix)
    }
}

fn encode_lines(entries: &BTreeMap<String, String>) -> Vec<u8> {
    entries.iter().flat_map(|(name, text)| format!("{name} {text}\n").into_bytes()).collect()
}

fn decode_lines(bytes: &[u8]) -> Option<BTreeMap<String, String>> {
    let entry = |line: &str| line.split_once(' ').map(|(name, text)| (name.into(), text.into()));
    str::from_utf8(bytes).ok()?.split_terminator('\n').map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::Appendix;

    #[test]
    fn only_an_intact_appendix_is_decoded() {
        let appendix = Appendix {
            functions: Some(vec![b"#!lua name=a\n".to_vec()]),
            users: None,
            indexes: Some(Default::default()),
            settings: Some([("sync_databases".into(), String::new())].into()),
        };
        let bytes = appendix.encode();
        assert_eq!(Appendix::decode(&bytes), Some(appendix));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!((Appendix::decode(&damaged), Appendix::decode(&bytes[..at])), (None, None));
        }
    }
}
