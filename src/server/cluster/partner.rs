//! Decides which listener's slot map a connection gets. A forwarding listener announces that of its
//! redirecting partner, so that cluster clients move there and plain clients stay.

use super::super::Server;
use crate::dispatch::TopologyAnswer;
use crate::worker::Session;

/// Libraries that become cluster clients if the server has a slot map, and then refuse commands on
/// several slots and SELECT. `valkey` is the fork of rueidis.
const DETECTING_LIBRARIES: [&str; 3] = ["SE.Redis", "rueidis", "valkey"];

impl Server {
    /// The index of the listener whose slot map this connection gets, if it gets one.
    pub(super) fn announced_entrance(&self, kind: TopologyAnswer, session: &Session) -> Option<u8> {
        if !self.is_cluster_node() {
            return None;
        }
        if !session.forwards {
            return Some(session.entrance);
        }
        // With `cluster.routing=forward` the partner forwards too, and a cluster client would count
        // every key once for each node.
        if session.database.is_pinned()
            || self.shared.status.settings().forwards
            || detects_mode(kind, session)
        {
            return None;
        }
        let entrances = &self.shared.entrances;
        let partner = entrances.get(usize::from(session.entrance))?.partner.as_ref()?;
        u8::try_from(entrances.iter().position(|it| it.name == *partner)?).ok()
    }
}

/// Whether the client asks for the slot map only to find out what kind of server this is.
fn detects_mode(kind: TopologyAnswer, session: &Session) -> bool {
    // Older versions send no library name. StackExchange.Redis reads INFO before CLUSTER NODES, and
    // rueidis turns on tracking with OPTIN before CLUSTER SLOTS. Cluster clients do neither.
    let has_their_handshake = match kind {
        TopologyAnswer::Nodes => session.client.has_read_info(),
        TopologyAnswer::Slots | TopologyAnswer::Shards => {
            session.tracked.as_ref().is_some_and(|tracked| tracked.options().opt_in)
        }
    };
    let names = session.client.names.lock();
    // This is part of the default name that StackExchange.Redis gives a connection.
    let has_its_name = String::from_utf8_lossy(&names.name).contains("(SE.Redis");
    has_their_handshake || has_its_name || is_detecting_library(&names.library)
}

fn is_detecting_library(library: &[u8]) -> bool {
    DETECTING_LIBRARIES.iter().any(|name| match library.strip_prefix(name.as_bytes()) {
        // Frameworks add a suffix. But valkey-py and valkey-java are other libraries.
        Some(suffix) => suffix.is_empty() || *name != "valkey",
        None => false,
    })
}
