//! CONFIG SET on a connection that sees the cluster as one server. It changes the shared settings,
//! and replies OK only if the running nodes obey them and will do so after a restart.

use super::majority;
use super::sharing::{Reports, name_nodes};
use crate::dispatch::UNCERTAIN_CHANGE;
use crate::limits::replicated::CONFLICT_MS_MAX;
use crate::replicated::Plan;
use crate::server::Operator;
use crate::server::settings::POLICY;
use crate::server::shared_settings::{NodeSettings, NodeValue};
use crate::worker::Client;
use cluster::control::{ControlCommand, ControlState, SharedChange};
use cluster::database::Database;
use crabcache_common::config::shared::{self, Source, Values};
use crabcache_common::config::{Config, Key};
use futures_util::TryFutureExt;
use std::sync::Arc;

const ONE_NODE: &str = "To change one node until it restarts, send CONFIG SET to its server.port, \
    after CLIENT ROUTING REDIRECT if cluster.routing is forward";

/// A shareable setting in a CONFIG SET.
pub(in crate::server) struct Assignment {
    pub(in crate::server) key: &'static Key,
    /// The name that the client used, which determines the value's units.
    pub(in crate::server) name: String,
    pub(in crate::server) value: String,
}

impl Operator {
    /// Changes settings on all present and future nodes. The error is the text of the reply.
    pub(in crate::server) async fn config_set_shared(
        &self,
        assignments: &[Assignment],
        database: Database,
        client: &Client,
    ) -> Result<(), String> {
        let failed =
            |text: String| format!("ERR CONFIG SET failed - {}", text.trim_start_matches("ERR "));
        let plan = |state| self.plan_assignments(state, assignments, database, client);
        let replicated = &self.server.shared_settings.replicated;
        let state = replicated.state()?;
        if state.shared.version == 0 && awaits_import(&state, &self.settings_of_nodes().await) {
            replicated.unconfirmed(1, CONFLICT_MS_MAX).await;
        }
        let committed = replicated.commit(|state| plan(state).map_err(failed)).await;
        let version = committed.as_ref().map_or(0, |(_, version)| *version);
        let values = replicated.confirm(committed).await?;
        self.check_values(version, &values)
            .await
            .map_err(|reason| format!("{UNCERTAIN_CHANGE} settings is stored, but {reason}"))?;
        // The client's next write may be one whose event it expects.
        if let Some(relayed) = self.shared.messenger().and_then(|it| it.relay()) {
            relayed.await;
        }
        Ok(())
    }

    /// The result has the values that change.
    async fn plan_assignments(
        &self,
        state: Arc<ControlState>,
        assignments: &[Assignment],
        database: Database,
        client: &Client,
    ) -> Plan<Values> {
        let admin = self.shared.admin();
        admin.and_then(majority::refusal).map_or(Ok(()), Err)?;
        // A list of policies depends on the stored one, so each attempt computes it again.
        let reports = self.settings_of_nodes().await;
        let stored = state.shared.values();
        let in_force = with_own_policies(&stored, reports.values());
        let values = new_values(&in_force, assignments, database)?;
        if awaits_import(&state, &reports) {
            return Err("the cluster is still importing its nodes' settings; try again".into());
        }
        // Every instance of an application may send the same command when it starts.
        let is_leased = self.shared.views.get().is_some_and(|view| view.is_leased());
        if is_leased && is_in_force(&state, &values, &reports) {
            return Ok((None, Values::new()));
        }
        check_own_values(&values, &reports)?;
        let sets_list = assignments.iter().any(|it| it.key.name == "databases.policy");
        if sets_policy(assignments) && !sets_list {
            check_other_databases(&stored, &values, database, &reports)?;
        }
        let entry = |(name, value): (&String, &String)| (name.clone(), Some(value.clone()));
        let shared: SharedChange = values.iter().map(entry).collect();
        if let Some(why) = self.lockout(&state, &shared, client)? {
            return Err(format!(
                "this would lock you out: {why}; to do it anyway, use `crabcache cluster config \
                 set --force`"
            ));
        }
        self.check_on_nodes(&state, &shared).await?;
        let at = Some(state.revision);
        Ok((Some(ControlCommand::Configure { shared, settings: None, at }), values))
    }

    /// Checks that the nodes obey the values of a version, since one may have missed the checks
    /// before the change.
    async fn check_values(&self, version: u64, values: &Values) -> Result<(), String> {
        if values.is_empty() {
            return Ok(());
        }
        let mut reports = self.settings_of_nodes().await;
        // A later change may have replaced the values already.
        let stored = self.server.shared_settings.replicated.state()?.shared.values();
        reports.retain(|_, report| report.version == version);
        check_own_values(values, &reports)?;
        let nodes = nodes_where(&reports, |report| {
            // Each node turns a percentage into a size of its own.
            let is_due = |(name, it): &(&String, &String)| {
                stored.get(*name) == Some(it) && !it.ends_with('%')
            };
            let has = |(name, it): (&String, &String)| {
                report.values.get(name).is_some_and(|own| own.value == *it)
            };
            !values.iter().filter(is_due).all(has)
        });
        match nodes.is_empty() {
            true => Ok(()),
            false => Err(format!("it is not in force on {}: see the log", name_nodes(&nodes))),
        }
    }
}

/// The shared settings that a command changes, in the form in which the cluster stores them.
fn new_values(
    in_force: &Values,
    assignments: &[Assignment],
    database: Database,
) -> Result<Values, String> {
    let mut values = Values::new();
    for Assignment { key, name, value } in assignments {
        let value = shared::parse(key, name, value).map_err(|why| format!("{why}. {ONE_NODE}"))?;
        values.insert(key.name.to_owned(), value);
    }
    if sets_policy(assignments) {
        confine_policy(&mut values, in_force, database);
    }
    Ok(values)
}

fn sets_policy(assignments: &[Assignment]) -> bool {
    assignments.iter().any(|it| it.name.eq_ignore_ascii_case(POLICY))
}

/// The stored values, with the policies by which these nodes override them.
fn with_own_policies<'r>(
    stored: &Values,
    reports: impl IntoIterator<Item = &'r NodeSettings>,
) -> Values {
    let mut values = stored.clone();
    for (name, own) in reports.into_iter().flat_map(|report| &report.values) {
        if own.is_local && matches!(name.as_str(), "memory.policy" | "databases.policy") {
            values.insert(name.clone(), own.value.clone());
        }
    }
    values
}

/// The configuration before and after a change.
fn before_and_after(in_force: &Values, change: &Values) -> (Config, Config) {
    let config_with = |values: &Values| {
        let mut config = Config::default();
        shared::apply(&mut config, values, |_| false);
        config
    };
    let next = in_force.clone().into_iter().chain(change.clone()).collect();
    (config_with(in_force), config_with(&next))
}

/// Refuses a policy that would reach other databases on some node, because the nodes differ.
fn check_other_databases(
    stored: &Values,
    values: &Values,
    database: Database,
    reports: &Reports,
) -> Result<(), String> {
    let nodes = nodes_where(reports, |report| {
        let (before, next) = before_and_after(&with_own_policies(stored, [report]), values);
        Database::pinned().any(|it| it != database && next.policy_of(it) != before.policy_of(it))
    });
    if nodes.is_empty() {
        return Ok(());
    }
    Err(format!(
        "this would change the policies of other databases on {}, because the nodes differ in \
         memory.policy or databases.policy: remove the nodes' own values, or use `crabcache \
         cluster config set`",
        name_nodes(&nodes)
    ))
}

/// Turns a change of `memory.policy` into one of the selected database only. An application that
/// sets the policy of its cache must not expose another one's jobs.
fn confine_policy(values: &mut Values, in_force: &Values, database: Database) {
    let (before, mut next) = before_and_after(in_force, values);
    let listed = next.databases.policy.clone();
    if database.is_pinned() {
        values.remove("memory.policy");
        let policy = next.memory.policy.unwrap_or_else(|| Config::default().policy_of(database));
        next.databases.policy.insert(database, policy);
    } else {
        for other in Database::pinned() {
            if next.policy_of(other) != before.policy_of(other) {
                next.databases.policy.entry(other).or_insert(before.policy_of(other));
            }
        }
    }
    let is_changed = database.is_pinned() || next.databases.policy != listed;
    if let Some(key) = Key::find("databases.policy").filter(|_| is_changed) {
        values.insert(key.name.to_owned(), shared::text(key, &next));
    }
}

/// Whether a new cluster has yet to import the settings in its nodes' copies. It would not do so
/// after a change.
fn awaits_import(state: &ControlState, reports: &Reports) -> bool {
    let mut values = reports.values().flat_map(|report| report.values.values());
    state.shared.version == 0 && values.any(|value| value.source == Source::Cluster.name())
}

/// Whether the cluster and all nodes that have replied already have these values, durably.
fn is_in_force(state: &ControlState, values: &Values, reports: &Reports) -> bool {
    let (stored, defaults) = (state.shared.values(), Config::default());
    values.iter().all(|(name, value)| {
        let default = || Some(shared::text(Key::find(name)?, &defaults));
        let is_lasting = |own: &NodeValue| own.value == *value && !own.is_temporary();
        let has_value = |report: &NodeSettings| {
            report.version == state.shared.version
                && report.values.get(name).is_some_and(is_lasting)
        };
        stored.get(name).cloned().or_else(default).as_ref() == Some(value)
            && reports.values().all(has_value)
    })
}

/// Refuses values that a node would ignore.
fn check_own_values(values: &Values, reports: &Reports) -> Result<(), String> {
    for (name, value) in values {
        let older = nodes_where(reports, |report| !report.values.contains_key(name));
        if !older.is_empty() {
            return Err(format!("{name} is unknown to {}: finish the upgrade", name_nodes(&older)));
        }
        let keeps_own = |own: &NodeValue| {
            own.overrides_cluster() && (own.value != *value || own.is_temporary())
        };
        let nodes = nodes_where(reports, |report| report.values.get(name).is_some_and(keeps_own));
        if !nodes.is_empty() {
            return Err(format!(
                "the file, variables or arguments of {} override {name}: change or remove it \
                 there. {ONE_NODE}",
                name_nodes(&nodes)
            ));
        }
    }
    Ok(())
}

fn nodes_where(reports: &Reports, matches: impl Fn(&NodeSettings) -> bool) -> Vec<u64> {
    reports.iter().filter(|(_, report)| matches(report)).map(|(node, _)| *node).collect()
}

#[cfg(test)]
mod tests {
    use super::{Assignment, Database, NodeSettings, POLICY, Reports, Values, shared};
    use super::{check_other_databases, new_values, with_own_policies};

    fn report(policy: &str, is_local: bool) -> NodeSettings {
        let own = serde_json::json!({"value": policy, "source": "file", "is_local": is_local});
        let report = serde_json::json!({"version": 1, "values": {"memory.policy": own}});
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn own_policies_of_nodes_stay_in_force_in_other_databases() {
        let list = |policy: &str| Values::from([("memory.policy".into(), policy.into())]);
        for (shared, own) in [("auto", "allkeys-lru"), ("allkeys-lru", "noeviction")] {
            let (stored, zero) = (list(shared), Database::SPREAD);
            let mut reports = Reports::from_iter([(1, report(own, true))]);
            let key = shared::find(POLICY).unwrap();
            let assignment = Assignment { key, name: POLICY.into(), value: own.into() };
            let in_force = with_own_policies(&stored, reports.values());
            let values = new_values(&in_force, &[assignment], zero).unwrap();
            assert_eq!(values, list(own));
            assert_eq!(check_other_databases(&stored, &values, zero, &reports), Ok(()));
            reports.insert(2, report(shared, false));
            assert!(check_other_databases(&stored, &values, zero, &reports).is_err());
        }
    }

    /// The changed settings after `maxmemory-policy` is set in a database.
    fn set_policy(stored: &[(&str, &str)], database: u8, policy: &str) -> String {
        let stored: Values = stored.iter().map(|it| (it.0.into(), it.1.into())).collect();
        let key = shared::find(POLICY).unwrap();
        let assignment = Assignment { key, name: POLICY.into(), value: policy.into() };
        let values = new_values(&stored, &[assignment], Database::new(database).unwrap()).unwrap();
        Vec::from_iter(values.iter().map(|(name, value)| format!("{name} {value}"))).join("; ")
    }

    #[test]
    fn policy_changes_only_the_selected_database() {
        let cache = [("databases.policy", "2=allkeys-lru")];
        assert_eq!(set_policy(&cache, 0, "noeviction"), "memory.policy noeviction");
        assert_eq!(
            set_policy(&cache, 1, "volatile-ttl"),
            "databases.policy 1=volatile-ttl,2=allkeys-lru"
        );
        assert_eq!(set_policy(&cache, 2, "auto"), "databases.policy 2=noeviction");
        let evicting = set_policy(&cache, 0, "allkeys-random");
        assert!(evicting.starts_with("databases.policy 1=noeviction,2=allkeys-lru,3=noeviction,"));
        assert!(evicting.ends_with(",16=noeviction; memory.policy allkeys-random"));
    }
}
