//! The part of the control state that needs protocol 9. It is encoded after the rest.

use super::settings::ExtendedSettings;
use super::state::ControlState;
use crate::node::{Incarnation, Member, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The stored form of that part.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extension {
    stopped: BTreeMap<NodeId, Incarnation>,
    settings: ExtendedSettings,
    weights: BTreeMap<NodeId, u8>,
    retired: Option<Member>,
}

impl ControlState {
    /// What must be stored beside the state.
    pub fn extension(&self) -> Extension {
        Extension {
            stopped: self.stopped.clone(),
            settings: self.settings.extended,
            weights: self.weights.clone(),
            retired: self.retired,
        }
    }

    /// Restores what [`ControlState::extension`] returned.
    pub fn restore_extension(&mut self, stored: Extension) {
        Extension {
            stopped: self.stopped,
            settings: self.settings.extended,
            weights: self.weights,
            retired: self.retired,
        } = stored;
    }
}
