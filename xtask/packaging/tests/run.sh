#!/usr/bin/env bash
# Installs the wheel and the npm packages of the folder $1 as a user does, outside the checkout and without Rust, and runs their tests.
set -euo pipefail
packages=$(cd "$1" && pwd)
tests=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT
cd "$project"
cp "$tests"/*.py "$tests"/*.mjs .

python3 -m venv venv
mkdir bin
ln -s "$(command -v node)" "$(command -v npm)" bin
export PATH="$project/venv/bin:$project/bin:/usr/bin:/bin"
if command -v cargo rustc; then
    echo "Rust is on the path" >&2
    exit 1
fi

pip install --quiet --no-index --find-links "$packages" milena-broker
pip install --quiet --requirement "$tests/requirements.txt"
pytest -q -p no:cacheprovider

platform=$(node --print 'process.platform + "-" + process.arch')
npm install --no-audit --no-fund --prefix . "$packages"/milena-broker-[0-9]*.tgz "$packages/milena-broker-$platform"-*.tgz kafkajs@2.2.4
KAFKAJS_NO_PARTITIONER_WARNING=1 KAFKAJS_LOG_LEVEL=nothing node --test ./*.test.mjs
test -s node_modules/milena-broker/index.d.ts
