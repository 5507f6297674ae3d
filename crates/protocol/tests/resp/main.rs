//! Properties of the RESP decoder and encoder.

mod resp_properties;
mod resp_stream;
