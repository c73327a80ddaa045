//! The history of each topic.
