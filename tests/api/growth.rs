//! How a later release reports a new kind of failure without adding a variant to `NodeError`.

use crabcache::node::NodeError;
use std::io;

#[derive(Debug, thiserror::Error)]
#[error("a new kind of failure")]
struct NewError;

#[test]
fn a_new_error_keeps_its_message_and_type_inside_an_existing_variant() {
    let error = NodeError::from(io::Error::other(NewError));
    assert_eq!(error.to_string(), "a new kind of failure");
    let NodeError::System(inner) = error else { panic!("{error:?}") };
    assert!(inner.downcast::<NewError>().is_ok());
}
