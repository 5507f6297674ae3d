//! Connects the workers with forwarding, since these two rooms do not know each other.

use crate::command::Command;
use crate::command::spec::{self, CommandId, Spec};
use crate::config::Validation;
use crate::engine::Watch;
use crate::forward::{ClusterAccess, ClusterSnapshot, Course, Exchange, Here, Ran};
use crate::metrics::CommandIndex;
use crate::peer::Endpoint;
use crate::resp::{Forwarding, Version};
use crate::worker::{self, Admission, Asker, Forwarder, Later, Shared};
use cluster::message::Undone;
use cluster::node::NodeId;
use futures_util::stream;
use std::pin::Pin;
use std::sync::Arc;

/// The state shared by this node's workers.
struct Known(Arc<Shared>);

/// Forwards commands for the workers.
struct Forwards(Arc<Exchange>);

/// Creates the part of this node that executes forwarded commands. It answers the calls of
/// [`FORWARD_CALL`](crate::forward::FORWARD_CALL).
pub fn here(shared: &Arc<Shared>) -> Arc<Here> {
    let outlook = Arc::new(Known(shared.clone()));
    Arc::new(Here::new(shared.engine.clone(), shared.log.clone(), outlook))
}

/// Lets the workers forward commands over `endpoint`. Call it within the endpoint's runtime.
pub fn start(shared: &Shared, here: Arc<Here>, endpoint: Endpoint) {
    let exchange = Arc::new(Exchange::new(here, endpoint));
    let _ = shared.others.forwarder.set(Box::new(Forwards(exchange)));
}

impl Forwarder for Forwards {
    fn forward(&self, forwarding: Forwarding) -> Later {
        let begun = (self.0.clone(), Course::new(forwarding));
        Box::pin(stream::unfold(begun, |(exchange, mut course)| async move {
            let part = exchange.go_on(&mut course).await?;
            Some((part.unwrap_or_default(), (exchange, course)))
        }))
    }
}

impl Known {
    /// Whether forwarded commands may be executed now. They all access data, so one read command
    /// and one write command represent the rest.
    fn admission(&self, is_write: bool) -> Admission {
        const GET: CommandId = spec::id_of("get");
        const SET: CommandId = spec::id_of("set");
        let row = spec::by_id(if is_write { SET } else { GET });
        let node = self.0.node_state(self.0.status.flags());
        worker::admission(&node, row, Asker::Node)
    }
}

impl ClusterAccess for Known {
    fn look(&self) -> Option<ClusterSnapshot> {
        let view = self.0.views.get()?;
        let (me, topology, leased) = (view.me(), view.topology_kept(), view.is_leased());
        Some(ClusterSnapshot { me, topology, leased })
    }

    fn was_leased_since(&self, nanos: u64) -> bool {
        self.0.views.get().is_some_and(|view| view.was_leased_since(nanos))
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.0.views.get().is_some_and(|view| view.is_up(node))
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.0.views.changed())
    }

    fn slowed(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>> {
        let pressure = &self.0.pressure;
        pressure.is_on().then(|| Box::pin(pressure.pass()) as _)
    }

    fn refuses(&self, is_write: bool) -> Option<String> {
        match self.admission(is_write) {
            Admission::Refuse(text) => Some(text.into_owned()),
            Admission::Run | Admission::Wait => None,
        }
    }

    fn pauses(&self, is_write: bool) -> bool {
        self.admission(is_write) == Admission::Wait
    }

    fn is_locked_out(&self, command: &Command<'_>) -> bool {
        self.0.script_holds_keys_of(command)
    }

    fn carried_out(&self, spec: &'static Spec, nanos: u64, failed: bool) {
        self.0.metrics.of_others(CommandIndex(spec.id.index() as u16), nanos, failed);
    }

    fn run_script(
        &self,
        request: &[u8],
        watches: Vec<Watch>,
        version: Version,
        readonly: bool,
    ) -> Pin<Box<dyn Future<Output = Result<Ran, Undone>> + Send + '_>> {
        let request = (request.to_vec(), watches);
        Box::pin(async move {
            let (reply, done) = self.0.run_errand(request, version, readonly).await?;
            Ok(Ran { reply, used: done.used, wrote: done.wrote })
        })
    }

    fn answers_room(&self) -> usize {
        self.0.buffers_left().for_answers()
    }

    fn validation(&self) -> Validation {
        self.0.status.settings().validation
    }
}
