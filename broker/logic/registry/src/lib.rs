//! The schema registry: the records of its topic, the image that they build, and the responses of the REST API.
//!
//! [`Image::apply`] takes the records in the order of the log. [`Image::respond`] changes nothing: it returns a response, and the
//! records that must be committed before the response is sent.
//! An id or a GUID never names two schemas. The module `record` has the formats.

mod change;
mod contract;
mod decide;
mod definition;
mod image;
mod level;
mod members;
mod record;
mod request;
mod response;
mod restore;
mod subject;
#[cfg(test)]
mod tests;
mod validation;
mod words;

pub use change::{Change, Differences};
pub use decide::{Need, Outcome, Settings};
pub use image::{Image, Losses, Notes};
pub use level::Level;
pub use request::Request;
pub use response::Response;
pub use restore::{Comparison, Contents};
pub use validation::Unregistered;
