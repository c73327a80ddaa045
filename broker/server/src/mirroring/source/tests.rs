//! A source against servers on loopback.
