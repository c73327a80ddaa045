//! What operators write for Java: [`properties`] files.

pub mod properties;
