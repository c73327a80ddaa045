#!/bin/bash
# Strimzi's readiness probe: the node has started, and is not fenced if it is a broker.
exec milena health
