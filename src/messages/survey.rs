//! Questions about the subscriptions of a node, for PUBSUB. In a cluster every node answers them.
//!
//! ```text
//! question   kind u8 | selection u8 | words        words: (length u32 | bytes)*
//! answer     (length u32 | name | subscribers u64)*
//! ```

use super::{Channels, Kind};
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;

/// A question: who has subscribed to what?
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The kind of the subscriptions.
    pub kind: Kind,
    /// Which names it is about.
    pub selection: Selection,
}

/// Names of channels or patterns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// All.
    All,
    /// Those that match this pattern.
    Matching(Bytes),
    /// These, even without subscribers.
    Named(Vec<Bytes>),
}

/// An answer: the number of subscribers to each name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscribers(pub BTreeMap<Bytes, u64>);

impl Channels {
    /// Answers a question for this node.
    pub fn find(&self, survey: &Survey) -> Subscribers {
        let kind = survey.kind;
        let names = match &survey.selection {
            Selection::All => self.names(kind, None),
            Selection::Matching(pattern) => self.names(kind, Some(pattern)),
            Selection::Named(names) => names.clone(),
        };
        let count = |name: Bytes| {
            let count = self.subscribers(kind, &name) as u64;
            (name, count)
        };
        Subscribers(names.into_iter().map(count).collect())
    }
}

impl Survey {
    /// Encodes the question for another node.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![self.kind as u8];
        match &self.selection {
            Selection::All => out.push(0),
            Selection::Matching(pattern) => {
                out.push(1);
                put(pattern, &mut out);
            }
            Selection::Named(names) => {
                out.push(2);
                names.iter().for_each(|name| put(name, &mut out));
            }
        }
        out.into()
    }

    /// Decodes the question of another node.
    pub fn decode(mut bytes: Bytes) -> Option<Survey> {
        let kind = Kind::decode(bytes.try_get_u8().ok()?)?;
        let selection = match bytes.try_get_u8().ok()? {
            0 if bytes.is_empty() => Selection::All,
            1 => Selection::Matching(take(&mut bytes).filter(|_| bytes.is_empty())?),
            2 => {
                let mut names = Vec::new();
                while !bytes.is_empty() {
                    names.push(take(&mut bytes)?);
                }
                Selection::Named(names)
            }
            _ => return None,
        };
        Some(Survey { kind, selection })
    }
}

impl Subscribers {
    /// Adds the subscribers of another node.
    pub fn add(&mut self, others: Subscribers) {
        for (name, count) in others.0 {
            *self.0.entry(name).or_default() += count;
        }
    }

    /// Encodes the answer for another node.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (name, count) in &self.0 {
            put(name, &mut out);
            out.put_u64_le(*count);
        }
        out.into()
    }

    /// Decodes the answer of another node.
    pub fn decode(mut bytes: Bytes) -> Option<Subscribers> {
        let mut all = BTreeMap::new();
        while !bytes.is_empty() {
            all.insert(take(&mut bytes)?, bytes.try_get_u64_le().ok()?);
        }
        Some(Subscribers(all))
    }
}

impl Kind {
    /// The kind with this number.
    pub fn decode(number: u8) -> Option<Kind> {
        [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter().find(|kind| *kind as u8 == number)
    }
}

/// Appends a word with its length.
pub fn put(word: &[u8], out: &mut Vec<u8>) {
    out.put_u32_le(u32::try_from(word.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(word);
}

/// Takes a word from the front.
pub fn take(bytes: &mut Bytes) -> Option<Bytes> {
    let len = usize::try_from(bytes.try_get_u32_le().ok()?).ok()?;
    (len <= bytes.len()).then(|| bytes.split_to(len))
}

#[cfg(test)]
mod tests {
    use super::{Selection, Subscribers, Survey};
    use crate::messages::Kind;
    use bytes::Bytes;
    use proptest::prelude::*;

    #[test]
    fn questions_and_answers_come_back() {
        let words: Vec<Bytes> = vec!["a".into(), "".into()];
        for selection in [
            Selection::All,
            Selection::Matching("a*".into()),
            Selection::Named(Vec::new()),
            Selection::Named(words.clone()),
        ] {
            let survey = Survey { kind: Kind::Shard, selection };
            assert_eq!(Survey::decode(survey.encode()), Some(survey));
        }
        let mut all = Subscribers(words.into_iter().zip(1..).collect());
        assert_eq!(Subscribers::decode(all.encode()), Some(all.clone()));
        all.add(all.clone());
        assert_eq!(all.0.values().copied().collect::<Vec<_>>(), [4, 2]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::scaled(256)))]

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let bytes = Bytes::from(bytes);
            if let Some(survey) = Survey::decode(bytes.clone()) {
                prop_assert_eq!(survey.encode(), bytes.clone());
            }
            let _ = Subscribers::decode(bytes);
        }
    }
}
