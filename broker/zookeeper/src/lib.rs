//! A ZooKeeper ensemble as the meeting point of new nodes.
