//! RESP2, RESP3 and inline text: decodes commands and encodes replies. A pure codec that knows
//! neither sockets nor the meaning of commands.

mod decode;
mod encode;
mod error;
mod guess;
mod inline;
mod length;
mod output;
mod request;
mod values;

pub use decode::{DecodeLimits, Decoder, Step};
pub use encode::{Encoder, Version};
pub use error::ProtocolError;
pub use guess::{begins_with_script, has_further_command, likely_key};
pub use inline::split_line;
pub use output::{Mark, Output};
pub use request::{Forwarding, HangUp, Routed, Scope, split_command, write_command};
pub use values::{number, outcomes, replay, value_end};
