apiVersion: v2
name: milena
description: A drop-in replacement for an Apache Kafka cluster
type: application
version: 0.8.0
appVersion: 0.8.0
