//! Tests of the container image and of the Debian package.

fn main() {}
