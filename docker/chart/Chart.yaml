apiVersion: v2
name: milena
description: A drop-in replacement for an Apache Kafka cluster
type: application
version: 0.10.0-dev
appVersion: 0.10.0-dev
