//! Ensures that each node runs in a single process: checks where a node is, and answers a second
//! process with its certificate. Changes nothing in the Raft group.

use super::codec;
use super::core::Core;
use super::message::{Iam, Kind, Who};
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_WHO_MS_MAX};
use cluster::node::{Node, NodeId, Registration};
use crabcache_common::logging;
use std::sync::Arc;
use std::time::Duration;

impl Core {
    /// Handles a new address of a node. If the node still answers at its known address, that one
    /// stays valid, because its messages must not go to a second process with the same certificate.
    /// The check runs in the background; requests are refused meanwhile.
    pub(super) fn meet(self: &Arc<Core>, node: NodeId, address: &str) {
        let Some(before) = self.address_of(node).filter(|before| before != address) else {
            self.learn(node, address);
            return;
        };
        if node == self.me() || address.is_empty() || !self.meeting.lock().insert(node) {
            return;
        }
        let (core, address) = (self.clone(), address.to_owned());
        tokio::spawn(async move {
            let there = core.ask_who(&before).await;
            if there.is_ok_and(|iam| iam.registration.node == node) {
                logging::warn!(
                    node = node.number(),
                    before,
                    address,
                    "the node reportedly moved, but still responds at its old address"
                );
            } else {
                core.learn(node, &address);
            }
            core.meeting.lock().remove(&node);
        });
    }

    /// Address of the registered process of a node, if it differs from the one asking and still
    /// answers. A process that does not answer loses its claim.
    pub(super) async fn runs_at(&self, asks: &Registration) -> Option<String> {
        let state = self.state();
        let is_other = |known: &&Node| known.is_member() && known.start != asks.start;
        let known = state.nodes.get(&asks.node).filter(is_other)?;
        let address = known.addresses.control.clone();
        let is_known = |it: &Registration| it.node == asks.node && it.start == known.start;
        let answers = is_known(&self.registration)
            || self.ask_who(&address).await.is_ok_and(|iam| is_known(&iam.registration));
        answers.then(|| {
            logging::warn!(
                node = asks.node.number(),
                runs_at = address,
                asks_at = asks.addresses.control,
                "refusing a second process with the identity of a running node"
            );
            address
        })
    }

    /// Ends this process because it is the second one of its node, before it disturbs the first.
    pub(super) fn yield_to(&self, address: &str) -> String {
        let node = self.me().number();
        let reason = format!(
            "node {node} is already running at {address}: each process needs its own certificate"
        );
        self.shared.update(|published| published.must_end = Some(reason.clone()));
        reason
    }

    /// Asks the node at an address for its identity, without recording anything.
    ///
    /// # Errors
    /// Why there is no answer, for people.
    pub(super) async fn ask_who(&self, address: &str) -> Result<Iam, String> {
        let transport = self.transport().ok_or("the control plane is starting")?;
        let who = Who { address: self.registration.addresses.control.clone() };
        let body = codec::encode(&who).map_err(|error| error.to_string())?.into();
        // The connection has to be made first: several round trips. Where nobody answered the last
        // time it may be farther than was thought.
        let missed_ms = self.unheard.lock().get(address).copied().unwrap_or_default();
        let wait_ms = CONTROL_CALL_MS_MAX + 4 * self.round_trip_ms();
        let wait_ms = wait_ms.max(2 * missed_ms).min(CONTROL_WHO_MS_MAX);
        let bound = Duration::from_millis(wait_ms);
        let called = transport.call_address(address, Kind::Who as u8, body, bound).await;
        match &called {
            Ok(_) => drop(self.unheard.lock().remove(address)),
            Err(_) => drop(self.unheard.lock().insert(address.to_owned(), wait_ms)),
        }
        let (from, answer) = called.map_err(|error| error.to_string())?;
        let iam: Iam = codec::decode(&answer).map_err(|error| {
            format!("cannot decode the reply, which may be from a newer version: {error}")
        })?;
        if iam.registration.node != from {
            return Err(format!(
                "the node's ID does not match its certificate, which is for node {}",
                from.number()
            ));
        }
        Ok(iam)
    }
}
