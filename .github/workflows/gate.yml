# The gate for each change. Each night, also the search and all other parts that need no release.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: true

jobs:
  tests:
    uses: ./.github/workflows/parts.yml
    with:
      kinds: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 'commit' || 'commit,long,nightly' }}
