//! The layout of a `ControlState` in a snapshot, on disk and between nodes.

mod old_layouts;

use super::codec::{self, CodecError};
use cluster::control::{
    ControlState, Extension, Functions, History, Indexes, PinnedState, SharedSettings, Users,
};
use cluster::standby::Pairing;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A state, followed by the parts that its own encoding leaves out. The order of the fields is the
/// stored format.
#[derive(Default, Serialize, Deserialize)]
struct Layout {
    state: ControlState,
    functions: Functions,
    pinned: Option<PinnedState>,
    users: Users,
    extension: Extension,
    history: Option<History>,
    shared: SharedSettings,
    pairing: Pairing,
    indexes: Indexes,
}

/// Encodes a state in the current layout.
///
/// # Errors
/// When the result would be too long.
pub(super) fn encode(state: &ControlState) -> Result<Vec<u8>, CodecError> {
    codec::encode_stored(&Layout {
        state: state.clone(),
        functions: Functions::clone(&state.functions),
        pinned: state.pinned_state(),
        users: Users::clone(&state.users),
        extension: state.extension(),
        history: state.stored_history.clone(),
        shared: SharedSettings::clone(&state.shared),
        pairing: state.pairing,
        indexes: Indexes::clone(&state.indexes),
    })
}

/// Decodes a state that this or any earlier release has encoded.
///
/// # Errors
/// When the bytes are invalid or have an unknown format version.
pub(super) fn decode(bytes: &[u8]) -> Result<ControlState, CodecError> {
    let layout = match *bytes.first().ok_or(CodecError::Empty)? {
        codec::STORE_FORMAT => codec::decode(bytes)?,
        format => old_layouts::decode(format, bytes)?,
    };
    let Layout {
        mut state,
        functions,
        pinned,
        users,
        extension,
        history,
        shared,
        pairing,
        indexes,
    } = layout;
    if let Some(pinned) = pinned {
        state.restore_pinned(pinned);
    }
    state.restore_extension(extension);
    state.functions = Arc::new(functions);
    state.users = Arc::new(users);
    state.stored_history = history;
    state.shared = Arc::new(shared);
    state.pairing = pairing;
    state.indexes = Arc::new(indexes);
    Ok(state)
}
