//! Tests the console against real nodes: its safety rules over HTTP, and every action in Chromium.

mod bad_days;
mod browser;
mod clicks;
mod commands;
mod connect;
mod groups;
mod hard_logs;
mod http;
mod mirrors;
mod outages;
mod reading;
mod rights;
mod safety;
mod schema_changes;
mod schemas;
mod setup;
mod sign_in;
mod tables;
