# The stages and their requirements are defined in scripts/test.sh, so that they also run locally.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
    inputs:
      soak:
        description: Run the soak tier
        type: boolean

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.stages }}
    strategy:
      fail-fast: false
      matrix:
        stages: [tests, lints]
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.soak && 360 || 60 }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The stages `semver` and `upgrade` read the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Allow the network and PostgreSQL tests to create namespaces
        if: matrix.stages == 'tests'
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: scripts/test.sh --yes ${{ inputs.soak && '--soak' || '' }} ${{ matrix.stages }}
