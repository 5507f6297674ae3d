//! The file `HISTORY` in the data directory, which records where the data comes from. Each line has
//! the name of a field of [`Record`] and 16 hexadecimal digits.

use cluster::control::HistoryId;
use crabcache_common::config::text::decode;
use crabcache_common::folder;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

const FILE: &str = "HISTORY";
const FILE_NEW: &str = "HISTORY.new";

/// The content of the file; the default if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The history of the cluster that wrote the data.
    pub cluster: Option<HistoryId>,
    /// A fingerprint of the file without a history from which the directory was restored.
    pub restored: Option<u64>,
    /// A fingerprint of the log positions at which a single node took over a cluster's directory.
    /// The data belongs to the cluster only as long as it stays at these positions.
    pub detached: Option<u64>,
}

impl Record {
    /// Reads the file of a data directory.
    ///
    /// # Errors
    /// Why it is unreadable or invalid, and what to do.
    pub fn read(dir: &Path) -> Result<Record, String> {
        match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Record::default()),
            Err(error) => Err(format!("cannot read {FILE}: {error}")),
            Ok(bytes) => Record::parse(&String::from_utf8_lossy(&decode(&bytes))).map_err(|line| {
                format!(
                    "line {line} of {FILE} is invalid: expected ASCII text such as `cluster \
                     0123456789abcdef`. Copy the file from another node of the same cluster, or \
                     delete it"
                )
            }),
        }
    }

    /// The error is the number of the first invalid line.
    fn parse(text: &str) -> Result<Record, usize> {
        let mut record = Record::default();
        let text = text.replace("\r\n", "\n");
        for (number, line) in (1_usize..).zip(text.split(['\n', '\r']).map(str::trim)) {
            if !line.is_empty() && !line.starts_with('#') {
                record.add(line).ok_or(number)?;
            }
        }
        if record == Record::default() { Err(1) } else { Ok(record) }
    }

    fn add(&mut self, line: &str) -> Option<()> {
        let (name, digits) = line.split_once(char::is_whitespace)?;
        let digits = Some(digits.trim_start()).filter(|digits| digits.len() == 16)?;
        let value = u64::from_str_radix(digits, 16).ok()?;
        let is_new = match name {
            "cluster" => self.cluster.replace(HistoryId::new(value)?).is_none(),
            "restored" => self.restored.replace(value).is_none(),
            "detached" => self.detached.replace(value).is_none(),
            _ => false,
        };
        is_new.then_some(())
    }

    /// Replaces the file, durably.
    ///
    /// # Errors
    /// The system's.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let cluster = self.cluster.map(HistoryId::number);
        let all = [("cluster", cluster), ("restored", self.restored), ("detached", self.detached)];
        let lines = all.iter().filter_map(|(name, it)| it.map(|it| format!("{name} {it:016x}\n")));
        let mut file = File::create(dir.join(FILE_NEW))?;
        file.write_all(lines.collect::<String>().as_bytes())?;
        file.sync_all()?;
        fs::rename(dir.join(FILE_NEW), dir.join(FILE))?;
        folder::sync(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::{FILE, HistoryId, Record};

    const STORED: &str = include_str!("../../tests/data/HISTORY");

    #[test]
    fn format_is_stable_and_survives_editors() {
        let record = Record { cluster: HistoryId::new(0xab), restored: None, detached: Some(7) };
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Record::read(dir.path()), Ok(Record::default()));
        record.write(dir.path()).unwrap();
        assert_eq!(std::fs::read_to_string(dir.path().join(FILE)).unwrap(), STORED);
        assert_eq!(Record::read(dir.path()), Ok(record));
        let edited = format!("\u{feff}# note\r{}", STORED.replace('\n', " \r\n\r\n"));
        std::fs::write(dir.path().join(FILE), edited).unwrap();
        assert_eq!(Record::read(dir.path()), Ok(record));
    }

    #[test]
    fn invalid_lines_are_named() {
        for text in ["", &STORED[..20], "cluster 0000000000000001", "other 00000000000000ab"] {
            assert_eq!(Record::parse(text), Err(1), "{text}");
        }
        assert_eq!(Record::parse(&STORED.repeat(2)), Err(3));
    }
}
