#!/bin/bash
# Strimzi's liveness probe asks only whether the node's process exists. It does, because the container ends with it.
# `milena health` would fail during a long recovery and without a quorum, and a restart helps with neither.
exit 0
