//! Keystores, truststores and Kafka's TLS settings.
