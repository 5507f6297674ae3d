//! Backs up a cluster: reads each run of consecutive groups from its primary. If that node fails or
//! hands a group over, the backup continues with this group on its new primary.

use super::BackupFailure;
use super::download::Download;
use crate::cli::client::{CallError, Client, ClientError, ClientLimits, Target};
use crate::cli::cluster::document::{self, Node, Status};
use crate::cli::cluster::wait::pause;
use crate::limits::operators::{
    BACKUP_PAUSE_MS, BACKUP_RETRY_MS_MAX, BACKUP_SILENCE_MS_MIN, TRANSFER_CALL_MS_MAX,
};
use cluster::slot::{Group, SLOTS_PER_GROUP};
use crabcache_common::clock;
use crabcache_wal::wal::recovery::group_name;
use std::collections::BTreeMap;

/// The nodes of the cluster, and the open connections to them.
pub(in crate::cli) struct Nodes<'a> {
    seed: &'a Target,
    status: Status,
    /// The listener that the user has named. Its counterparts on other nodes are reachable too.
    listener: Option<String>,
    clients: BTreeMap<u64, Client>,
    /// How long a node may be silent. It starts short, so that a frozen node is given up soon, and
    /// grows with each timeout, so that a slow one is not.
    timeout_ms: u64,
    /// The group whose last attempt has failed, and when its failures began.
    failing: Option<(Group, u64)>,
}

impl<'a> Nodes<'a> {
    /// `client` is the connection to `seed`, which has sent `status`.
    pub(super) fn new(
        seed: &'a Target,
        status: Status,
        client: Client,
    ) -> Result<Nodes<'a>, CallError> {
        let address = &seed.endpoint()?.address;
        let listener = status.asked.and_then(|id| status.node(id)?.listener_at(address));
        let clients = status.asked.map(|id| (id, client)).into_iter().collect();
        let timeout_ms = BACKUP_SILENCE_MS_MIN;
        Ok(Nodes { seed, status, listener, clients, timeout_ms, failing: None })
    }

    /// Reads all groups.
    pub(super) fn copy(&mut self, download: &mut Download<'_>) -> Result<(), BackupFailure> {
        let (salt, mut open) = ((clock::random_u64() as u32).max(1), BTreeMap::new());
        while let Some(first) = download.writer.next_group() {
            self.attempt(first, |node, client| {
                let later = Group::with_pinned().skip(first.number().into());
                let last = later.take_while(|group| leads(node, *group)).last().unwrap_or(first);
                let numbers = [first.number().into(), last.number().into(), salt];
                let numbers = numbers.map(|number: u32| number.to_string());
                let arguments = numbers.each_ref().map(String::as_bytes);
                download.read(client, &arguments, open.entry(node.id).or_default())?;
                let has_advanced = download.writer.next_group() != Some(first);
                if has_advanced { Ok(()) } else { Err(ClientError::Protocol.into()) }
            })?;
        }
        Ok(())
    }

    /// Sends a request to a primary, since the seed may be cut off from the cluster's changes.
    pub(super) fn ask_a_primary<T>(
        &mut self,
        ask: impl Fn(&mut Client) -> Result<T, BackupFailure>,
    ) -> Result<T, BackupFailure> {
        let Some(group) = Group::new(0) else { unreachable!("there are groups") };
        loop {
            if let Some(reply) = self.attempt(group, |_, client| ask(client))? {
                return Ok(reply);
            }
        }
    }

    /// The cluster's current status.
    pub(super) fn status(&mut self) -> Result<Status, BackupFailure> {
        self.ask_a_primary(|client| Ok(status_of(client)?))
    }

    /// Calls `act` for each node that is up and reachable.
    pub(super) fn for_each_live(&mut self, act: impl Fn(&mut Client)) {
        for node in self.status.nodes.clone().iter().filter(|node| node.up) {
            self.take_client(node).iter_mut().for_each(&act);
        }
    }

    /// Calls `act` with the primary of a group. `None` means that the caller should try again.
    fn attempt<T>(
        &mut self,
        group: Group,
        act: impl FnOnce(&Node, &mut Client) -> Result<T, BackupFailure>,
    ) -> Result<Option<T>, BackupFailure> {
        let began_ms = clock::boot_millis();
        let primary = self.primary_of(group);
        let id = primary.as_ref().ok().map(|node| node.id);
        let result = primary.map_err(BackupFailure::from).and_then(|node| {
            let mut client = self.take_client(&node)?;
            let result = act(&node, &mut client)?;
            self.clients.insert(node.id, client);
            Ok(result)
        });
        let error = match result {
            Err(error) if error.is_temporary() => error,
            result => {
                self.failing = None;
                return result.map(Some);
            }
        };
        let now_ms = clock::boot_millis();
        self.failing.take_if(|(failing, _)| *failing != group);
        if now_ms - self.failing.get_or_insert((group, now_ms)).1 > BACKUP_RETRY_MS_MAX {
            return Err(error);
        }
        if now_ms - began_ms >= self.timeout_ms {
            self.timeout_ms = (2 * self.timeout_ms).min(TRANSFER_CALL_MS_MAX);
        }
        pause(BACKUP_PAUSE_MS);
        self.refresh(id);
        Ok(None)
    }

    fn primary_of(&self, group: Group) -> Result<Node, CallError> {
        if !self.status.lease {
            let reason = "the cluster has no majority; `backup --node` saves what one node stores";
            return Err(CallError::TryAgain(reason.into()));
        }
        let unserved = || CallError::TryAgain(format!("{} has no live primary", group_name(group)));
        let node = self.status.nodes.iter().find(|node| node.up && leads(node, group));
        node.cloned().ok_or_else(unserved)
    }

    /// The open connection to a node, or a new one.
    fn take_client(&mut self, node: &Node) -> Result<Client, CallError> {
        let limits = ClientLimits::TRANSFER.with_timeout_ms(self.timeout_ms);
        if let Some(mut client) = self.clients.remove(&node.id)
            && client.is_open()
        {
            client.set_limits(limits)?;
            return Ok(client);
        }
        let same = self.listener.as_deref().and_then(|name| node.address_of(name));
        let address = same.or_else(|| node.address_for(self.seed.is_tls())).ok_or_else(|| {
            CallError::Other(format!("node {} has no port like the one in --address", node.id))
        })?;
        self.seed.at(address).connect(limits)
    }

    /// Takes the status of the first node that replies and is in contact with the others. Nodes
    /// that may be frozen are asked last.
    fn refresh(&mut self, suspect: Option<u64>) {
        let mut nodes = self.status.nodes.clone();
        nodes.sort_by_key(|node| !node.up || Some(node.id) == suspect);
        let ask = |node| status_of(&mut self.take_client(node).ok()?).ok().filter(|it| it.lease);
        if let Some(status) = nodes.iter().find_map(ask) {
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
