//! `backup --cluster`: reads each run of consecutive groups from its primary, straight into one
//! file. A run whose node fails or hands it over is read again from the new primary.

use super::{BackupFailure, Download, read};
use crate::cli::client::{CallError, Client, ClientError, ClientLimits, Target};
use crate::cli::cluster::document::{self, Node, Status};
use crate::cli::cluster::wait::pause;
use crate::clock;
use crate::command::error_codes::ErrorClass;
use crate::limits::operators::{BACKUP_RUN_GROUPS_MAX, BACKUP_TRIES_MAX, MIGRATE_PAUSE_MS};
use crate::wal::backup::{BackupError, end_marker};
use crate::wal::recovery::group_name;
use crate::wal::segment::{FileKind, HEADER_BYTES, Header};
use cluster::record::Salt;
use cluster::slot::{Group, SLOTS_PER_GROUP};
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;

/// The nodes of the cluster, and the open connections to them.
struct Nodes<'a> {
    seed: &'a Target,
    status: Status,
    /// The listener that the user has named. Its counterparts on other nodes are reachable too.
    listener: Option<String>,
    clients: BTreeMap<u64, Client>,
    /// The number in the nodes' headers: their history, or 1 from older releases.
    history: u64,
}

pub(super) fn copy(
    seed: &Target,
    mut client: Client,
    download: &mut Download<'_>,
) -> Result<(), BackupFailure> {
    let status = status_of(&mut client)?;
    let address = &seed.endpoint()?.address;
    let listener = status.asked.and_then(|id| status.node(id)?.listener_at(address));
    let clients = status.asked.map(|id| (id, client)).into_iter().collect();
    let mut nodes = Nodes { seed, status, listener, clients, history: 1 };

    let salt = Salt::new((clock::random_u64() as u32).max(1));
    let Some(salt) = salt else { unreachable!("the number is not 0") };
    let mut header = vec![0; HEADER_BYTES];
    let created_ms = clock::now().0;
    download.append(&header)?;
    let (mut next, mut tries) = (0, 1);
    while let Some(first) = Group::from_number(next) {
        let start = download.bytes;
        match nodes.copy_run(first, salt, download) {
            Ok(last) => (next, tries) = (last.number() + 1, 1),
            Err(error) if is_temporary(&error) && tries < BACKUP_TRIES_MAX => {
                (download.bytes, tries) = (start, tries + 1);
                pause(MIGRATE_PAUSE_MS);
                nodes.refresh();
            }
            Err(BackupFailure::Transfer(ClientError::Refused(text)))
                if text.contains("wrong number of arguments") =>
            {
                let reason = "a node is too old for --cluster: upgrade it, or back up each node";
                return Err(CallError::Other(reason.into()).into());
            }
            Err(error) => return Err(error),
        }
    }
    Header { salt, number: nodes.history, created_ms }.encode_as(FileKind::Backup, &mut header);
    download.file.write_all_at(&header, 0).map_err(BackupError::io(download.path))?;
    download.append(&end_marker(download.bytes, salt))
}

impl Nodes<'_> {
    /// Copies `first` and the following groups with the same primary, and returns the last one.
    fn copy_run(
        &mut self,
        first: Group,
        salt: Salt,
        download: &mut Download<'_>,
    ) -> Result<Group, BackupFailure> {
        let unserved = || CallError::TryAgain(format!("{} has no live primary", group_name(first)));
        let node = self.status.nodes.iter().find(|node| node.up && leads(node, first));
        let node = node.ok_or_else(unserved)?;
        let later = Group::with_pinned().skip(first.number().into()).take(BACKUP_RUN_GROUPS_MAX);
        let last = later.take_while(|group| leads(node, *group)).last().unwrap_or(first);
        let mut client = match self.clients.remove(&node.id) {
            Some(client) => client,
            None => self.connect(node)?,
        };
        let numbers = [first.number().into(), last.number().into(), salt.number()];
        let numbers = numbers.map(|number: u32| number.to_string());
        let mut is_first = true;
        read(&mut client, &numbers.each_ref().map(String::as_bytes), |mut bytes| {
            if std::mem::take(&mut is_first) {
                let header = bytes.split_off(..HEADER_BYTES).ok_or(ClientError::Protocol)?;
                let header = Header::decode_as(FileKind::Backup, header)
                    .map_err(|error| CallError::Other(format!("node {}: {error}", node.id)))?;
                self.history = self.history.max(header.number);
            }
            download.append(bytes)
        })?;
        self.clients.insert(node.id, client);
        Ok(last)
    }

    fn connect(&self, node: &Node) -> Result<Client, CallError> {
        let same = self.listener.as_deref().and_then(|name| node.address_of(name));
        let address = same.or_else(|| node.address_for(self.seed.is_tls())).ok_or_else(|| {
            CallError::Other(format!("node {} has no port like the one in --address", node.id))
        })?;
        self.seed.at(address).connect(ClientLimits::TRANSFER)
    }

    /// Takes the status of the first node that replies and is in contact with the others.
    fn refresh(&mut self) {
        let ask = |node| status_of(&mut self.connect(node).ok()?).ok().filter(|it| it.lease);
        if let Some(status) = self.status.nodes.iter().find_map(ask) {
            self.status = status;
        }
    }
}

fn status_of(client: &mut Client) -> Result<Status, CallError> {
    document::read(&client.call(&[b"CRABCACHE", b"STATUS"])?.into_text()?)
}

fn leads(node: &Node, group: Group) -> bool {
    let slot = group.number() * SLOTS_PER_GROUP;
    match group.is_pinned() {
        true => node.primary_of_databases.contains(&group.database().number()),
        false => node.lacks(slot..=slot) == 0,
    }
}

fn is_temporary(error: &BackupFailure) -> bool {
    match error {
        BackupFailure::Transfer(ClientError::Refused(text)) => ErrorClass::of(text).is_retryable(),
        BackupFailure::Transfer(ClientError::Io(..))
        | BackupFailure::Connect(CallError::Unreachable(..) | CallError::TryAgain(_)) => true,
        _ => false,
    }
}
