//! STANDBY STATUS: the roles of both clusters, the lag, and what differs between them.

use super::operations::{Outcome, Pair};
use super::side_of;
use crate::standby::{Details, PeerState};
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl Pair {
    pub(super) async fn status(&self) -> Outcome {
        let view = self.view()?;
        let own = side_of(&view)?;
        let contact = async {
            let wanted = own.pairing.peer.is_some() || self.standby.is_configured();
            if wanted { Some(self.standby.contact().await.map(|(_, peer)| peer)) } else { None }
        };
        let (peer, reports) = tokio::join!(contact, self.reports(None));
        let mut status = json!(reports.facts());
        status["role"] = own.pairing.role.name().into();
        status["term"] = own.pairing.term.into();
        status["is_paired"] = own.pairing.peer.is_some().into();
        status["history"] = own.history.to_string().into();
        status["unreported_groups"] = reports.missing_groups().into();
        status["peer"] = match peer {
            Some(Ok(peer)) => {
                let mut described = describe(&peer, &Details::of(&view, 0));
                described["is_paired"] = (own.pairing.peer == Some(peer.side.history)).into();
                described
            }
            Some(Err(error)) => json!({ "error": error.to_string() }),
            None => Value::Null,
        };
        Ok(status)
    }
}

fn describe(peer: &PeerState, own: &Details) -> Value {
    let theirs = peer.details.as_ref().unwrap_or(own);
    let users = |details: &Details| BTreeSet::from_iter(details.users.iter().cloned());
    let names: BTreeSet<&String> = own.libraries.keys().chain(theirs.libraries.keys()).collect();
    let differs = |name: &&String| own.libraries.get(*name) != theirs.libraries.get(*name);
    json!({
        "history": peer.side.history.to_string(),
        "role": peer.side.pairing.role.name(),
        "term": peer.side.pairing.term,
        "backlog_ms": peer.backlog_ms,
        "differing_users": Vec::from_iter(users(own).symmetric_difference(&users(theirs))),
        "differing_libraries": Vec::from_iter(names.into_iter().filter(differs)),
    })
}
