//! Compares some of the copied keys at the end.

use super::tally::{Check, readable};
use crate::cli::client::{Client, ClientError, Reply};
use crate::limits::operators::MIGRATE_SAMPLE_KEYS;

/// Some of the keys that were copied, each as likely as any other.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Number of the source, and the key.
    keys: Vec<(usize, Vec<u8>)>,
    offered: u64,
}

impl Sample {
    /// Takes the key or not, as `chance` decides.
    pub(super) fn offer(&mut self, source: usize, key: &[u8], chance: u64) {
        self.offered += 1;
        if self.keys.len() < MIGRATE_SAMPLE_KEYS {
            self.keys.push((source, key.to_vec()));
        } else if let Some(place) = self.keys.get_mut((chance % self.offered) as usize) {
            *place = (source, key.to_vec());
        }
    }
}

/// Compares the values of these keys at both ends.
pub(super) fn compare(
    sources: &mut [Client],
    target: &mut Client,
    prefix: &str,
    sample: Sample,
) -> Result<Check, ClientError> {
    let mut check = Check::default();
    for (source, key) in sample.keys {
        let name = [prefix.as_bytes(), &key].concat();
        let (there, here) = (dump(&mut sources[source], &key)?, dump(target, &name)?);
        // A key that expired or was deleted at the source is not a loss.
        let Some(there) = there else { continue };
        check.compared += 1;
        if !here.is_some_and(|here| is_same(&there, &here)) {
            check.different.push(readable(&key));
        }
    }
    Ok(check)
}

/// The value of a key, if it can be read.
fn dump(client: &mut Client, key: &[u8]) -> Result<Option<Vec<u8>>, ClientError> {
    match client.call(&[b"DUMP", key]) {
        Ok(Reply::Bulk(payload)) => Ok(Some(payload)),
        Ok(Reply::Null) | Err(ClientError::Refused(_)) => Ok(None),
        Ok(_) => Err(ClientError::Protocol),
        Err(error) => Err(error),
    }
}

/// Whether two payloads encode the same value. Servers use several encodings.
fn is_same(a: &[u8], b: &[u8]) -> bool {
    let value = |payload: &[u8]| {
        let mut value = rdb::load(payload).ok()?;
        value.sort();
        Some(value)
    };
    a == b || value(a).is_some_and(|a| value(b) == Some(a))
}

#[cfg(test)]
mod tests {
    use super::{Sample, is_same};
    use crate::limits::operators::MIGRATE_SAMPLE_KEYS;
    use rdb::{Value, dump};

    #[test]
    fn a_sample_is_spread_over_all_keys() {
        let mut sample = Sample::default();
        let mut chance = 1u64;
        for n in 0..20_000u32 {
            chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            sample.offer(0, &n.to_be_bytes(), chance >> 33);
        }
        assert_eq!(sample.keys.len(), MIGRATE_SAMPLE_KEYS);
        let early = sample.keys.iter().filter(|(_, key)| *key < 10_000u32.to_be_bytes().to_vec());
        assert!((400..600).contains(&early.count()));
    }

    #[test]
    fn the_order_of_a_set_does_not_matter() {
        let set = |members: [&str; 2]| dump(&Value::Set(members.map(Into::into).to_vec()));
        assert!(is_same(&set(["a", "b"]), &set(["b", "a"])));
        assert!(!is_same(&set(["a", "b"]), &set(["a", "c"])));
        let list = |members: [&str; 2]| dump(&Value::List(members.map(Into::into).to_vec()));
        assert!(!is_same(&list(["a", "b"]), &list(["b", "a"])));
        assert!(is_same(b"of a module", b"of a module") && !is_same(b"a", b"b"));
    }
}
