//! SASL mechanisms and JAAS configuration, without IO.
