//! A batch of mixed commands.

use super::Command;
use crate::backend::{Value, send_all};
use crate::client::Client;
use crate::error::Result;

/// Commands that are sent together, with one round trip per node for each 1,024 of them.
///
/// They run in order; in a cluster, only those whose keys share a slot do, and while Redis or
/// Valkey migrates that slot, only those with the same key. A batch is not atomic, and a failed
/// command does not stop the others.
///
/// ```no_run
/// # async fn example(client: crabcache_client::Client) -> Result<(), crabcache_client::BoxError> {
/// let replies = client
///     .batch()
///     .push(client.command("INCRBY").key("visits").arg(2))
///     .push(client.command("EXPIRE").key("visits").arg(60))
///     .push(client.command("HGET").key("user:7").arg("name"))
///     .send()
///     .await?;
/// let visits = replies[0].clone()?.as_i64();
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Batch {
    client: Client,
    commands: Vec<Command>,
}

impl Batch {
    pub(crate) fn new(client: Client) -> Batch {
        Batch { client, commands: Vec::new() }
    }

    /// Appends a command, which is sent through the batch's client.
    pub fn push(mut self, command: Command) -> Batch {
        self.commands.push(command);
        self
    }

    /// Returns the result of each command. Fails as a whole, before anything is sent, only if the
    /// client has no server or a command needs a connection of its own.
    pub async fn send(&self) -> Result<Vec<Result<Value>>> {
        let words = self.commands.iter().map(Command::words).collect::<Result<Vec<_>>>()?;
        let requests: Vec<_> =
            self.commands.iter().zip(&words).map(|(it, words)| it.request(words)).collect();
        Ok(send_all(self.client.router()?, &requests).await)
    }
}

impl Extend<Command> for Batch {
    fn extend<I: IntoIterator<Item = Command>>(&mut self, commands: I) {
        self.commands.extend(commands);
    }
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch").field("commands", &self.commands.len()).finish()
    }
}
