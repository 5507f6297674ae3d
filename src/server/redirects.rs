//! CLIENT TRACKING with REDIRECT to a client of another node. The tracking client's node keeps a
//! stand-in for the receiver, which sends invalidations through the feed to the receiver's node.
//! A task checks regularly that the receivers are still connected, and as which users.

use super::Server;
use super::peers::{PeerQuery, Peers};
use super::remote_clients::{ClientQuery, OtherNodes};
use crate::limits::clients::REDIRECT_CHECK_MS;
use crate::messages::{Inbox, Message};
use crate::worker::{Client, ClientIds, Session, Shared};
use cluster::node::{Member, NodeId};
use crabcache_common::acl::{DEFAULT_USER, User};
use futures_util::future::{BoxFuture, FutureExt, join_all};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The names of the users of connected receivers, by client ID.
type UserNames = BTreeMap<u64, String>;

/// The receivers on other nodes that clients of this node use.
#[derive(Default)]
pub(super) struct RemoteReceivers {
    by_id: BTreeMap<u64, Arc<RemoteReceiver>>,
    /// Whether the task that checks them is running.
    is_checked: bool,
}

/// The result of looking for the receiver of invalidations.
pub(super) enum Lookup {
    Found(Arc<dyn Inbox>),
    Missing,
    /// Other nodes have to be asked. The inbox can be used meanwhile: if it drops an invalidation,
    /// it invalidates the whole cache once the receiver is found.
    Unconfirmed(Arc<dyn Inbox>, BoxFuture<'static, ()>),
}

/// Stands in for a client of another node.
struct RemoteReceiver {
    id: u64,
    shared: Arc<Shared>,
    state: Mutex<State>,
}

#[derive(Clone)]
enum State {
    /// No node has replied yet.
    Unconfirmed {
        has_missed: bool,
    },
    /// It is connected to this member.
    Open(Member, Arc<User>),
    /// Its node is down, but may return with the client still connected.
    Unreachable(Member),
    Closed,
}

impl Server {
    /// Finds the client to which a session wants its invalidations redirected.
    pub(super) fn find_receiver(&self, id: u64, session: &Session) -> Lookup {
        if let Some(client) = self.shared.clients.find(id) {
            return Lookup::Found(client.mail(&self.shared));
        }
        let Some(nodes) = self.nodes_of_client(id, session) else { return Lookup::Missing };
        let mut all = self.remote_receivers.lock();
        if !std::mem::replace(&mut all.is_checked, true) {
            tokio::spawn(check(self.remote_receivers.clone(), self.peers()));
        }
        let new = || {
            let state = Mutex::new(State::Unconfirmed { has_missed: false });
            Arc::new(RemoteReceiver { id, shared: self.shared.clone(), state })
        };
        let receiver = all.by_id.entry(id).or_insert_with(new).clone();
        let state = receiver.state.lock().clone();
        match state {
            State::Open(..) => Lookup::Found(receiver),
            State::Unconfirmed { .. } => {
                Lookup::Unconfirmed(receiver.clone(), receiver.confirm(nodes).boxed())
            }
            State::Unreachable(_) => Lookup::Missing,
            State::Closed => {
                all.by_id.remove(&id);
                Lookup::Missing
            }
        }
    }

    /// The other nodes that may have the client with this ID.
    pub(super) fn nodes_of_client(&self, id: u64, session: &Session) -> Option<OtherNodes> {
        self.other_nodes(session, |node| ClientIds::may_be_on(id, node))
    }

    /// Answers [`ClientQuery::Receivers`].
    pub(super) fn receivers(&self, ids: &[u64], adds: bool) -> UserNames {
        let shared = &self.shared;
        let clients = ids.iter().filter_map(|id| shared.clients.find(*id));
        let clients = clients.filter(|client| !client.is_closed() && !client.is_sentinel());
        let user_of = |client: Arc<Client>| {
            if adds {
                let inbox: Arc<dyn Inbox> = client.mail(shared);
                shared.receivers.add(client.id, Arc::downgrade(&inbox));
            }
            shared.receivers.get(client.id)?;
            Some((client.id, client.user().as_ref().map_or(DEFAULT_USER, |it| it.name()).into()))
        };
        clients.filter_map(user_of).collect()
    }
}

/// Keeps the states of the receivers current, while any are in use.
async fn check(all: Arc<Mutex<RemoteReceivers>>, peers: Peers) {
    loop {
        tokio::time::sleep(Duration::from_millis(REDIRECT_CHECK_MS)).await;
        let mut by_member: BTreeMap<Member, Vec<Arc<RemoteReceiver>>> = BTreeMap::new();
        {
            let mut all = all.lock();
            all.by_id.retain(|_, receiver| Arc::strong_count(receiver) > 1);
            all.is_checked = !all.by_id.is_empty();
            if !all.is_checked {
                return;
            }
            for receiver in all.by_id.values() {
                if let State::Open(member, _) | State::Unreachable(member) = *receiver.state.lock()
                {
                    by_member.entry(member).or_default().push(receiver.clone());
                }
            }
        }
        let mut checks = Vec::new();
        for (member, receivers) in by_member {
            checks.push(check_node(&peers, member, receivers));
        }
        join_all(checks).await;
        // A node that restarts uses its IDs again.
        all.lock().by_id.retain(|_, receiver| !matches!(*receiver.state.lock(), State::Closed));
    }
}

async fn check_node(peers: &Peers, member: Member, receivers: Vec<Arc<RemoteReceiver>>) {
    let ids = receivers.iter().map(|receiver| receiver.id).collect();
    let query = PeerQuery::Clients(ClientQuery::Receivers { ids, adds: false });
    let reply = peers.ask_while_up(member.node, &query).await;
    let users = reply.and_then(|reply| serde_json::from_slice::<UserNames>(&reply).ok());
    let Some(view) = peers.shared.views.get() else { return };
    for receiver in receivers {
        receiver.set(match &users {
            _ if view.state().member(member.node) != Some(member) => State::Closed,
            Some(users) => receiver.state_on(member.node, users).unwrap_or(State::Closed),
            // The feed reports what is lost while the node only seems to be slow.
            None if view.is_up(member.node) => continue,
            None => State::Unreachable(member),
        });
    }
}

impl RemoteReceiver {
    /// Asks the nodes whether they have the client, and makes it a receiver there.
    async fn confirm(self: Arc<Self>, nodes: OtherNodes) {
        let query = ClientQuery::Receivers { ids: vec![self.id], adds: true };
        let mut replies = nodes.ask::<UserNames>(query).await.into_iter();
        let found = replies.find_map(|(node, users)| self.state_on(node, &users?));
        let is_open = matches!(*self.state.lock(), State::Open(..));
        if !is_open {
            self.set(found.unwrap_or(State::Closed));
        }
    }

    /// Its state according to a node's reply; `None` if it is not connected to that node.
    fn state_on(&self, node: NodeId, users: &UserNames) -> Option<State> {
        let user = self.shared.acl.users().by_name(users.get(&self.id)?.as_bytes())?.clone();
        Some(State::Open(self.shared.views.get()?.state().member(node)?, user))
    }

    fn set(&self, state: State) {
        let before = std::mem::replace(&mut *self.state.lock(), state);
        if let State::Unconfirmed { has_missed: true } | State::Unreachable(_) = before {
            self.push(&Message::invalidation(None));
        }
    }
}

impl Inbox for RemoteReceiver {
    fn push(&self, message: &Message) {
        let node = match &mut *self.state.lock() {
            State::Open(member, _) => member.node,
            State::Unconfirmed { has_missed } => return *has_missed = true,
            State::Unreachable(_) | State::Closed => return,
        };
        if let Some(keys) = message.invalidated_keys()
            && let Some(messenger) = self.shared.messenger()
        {
            messenger.redirect(node, self.id, keys);
        }
    }

    fn is_open(&self) -> bool {
        matches!(*self.state.lock(), State::Unconfirmed { .. } | State::Open(..))
    }

    fn restricted_user(&self) -> Option<Arc<User>> {
        let State::Open(_, user) = self.state.lock().clone() else { return None };
        Some(self.shared.acl.user(user.id()).unwrap_or(user)).filter(|it| !it.is_unrestricted())
    }
}

impl fmt::Debug for RemoteReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RemoteReceiver").field(&self.id).finish()
    }
}
