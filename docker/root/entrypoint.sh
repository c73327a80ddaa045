#!/bin/bash
# Compose files that wrap the command of an image call its entry point by name.
exec "$@"
