//! Content negotiation, and the reading and writing of bodies.

pub mod body;
pub mod delivery;
pub mod negotiate;
pub mod partial;
pub mod protobuf;
pub mod respond;
pub mod response_format;
pub mod table;
