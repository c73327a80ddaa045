//! The schema registry: the records of its topic, the image that they make, and the answers of the REST API.
