//! Positions in the logs of channels, and their text form, the ID of an event.

use std::fmt;

/// The place after an entry of a channel's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Identifies the log. It differs between channels, nodes and processes.
    pub epoch: u64,
    /// Counts the entries from 1.
    pub number: u64,
}

impl Position {
    /// A position that is in no log.
    pub const UNKNOWN: Position = Position { epoch: 0, number: 0 };

    /// Reads the ID of a stream with `count` channels: their positions, separated by commas. Any
    /// other text is unknown in all of them.
    pub fn parse_all(id: &[u8], count: usize) -> Vec<Position> {
        let parsed = str::from_utf8(id).ok().and_then(|id| {
            id.split(',').take(count + 1).map(Position::parse).collect::<Option<Vec<_>>>()
        });
        parsed.filter(|all| all.len() == count).unwrap_or_else(|| vec![Position::UNKNOWN; count])
    }

    fn parse(text: &str) -> Option<Position> {
        let (epoch, number) = text.split_once('-')?;
        Some(Position { epoch: u64::from_str_radix(epoch, 16).ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{}", self.epoch, self.number)
    }
}
