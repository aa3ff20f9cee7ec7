name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  shards:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        shell: bash
        run: make --silent shards | jq -Rnr '"names=\([inputs])"' >>"$GITHUB_OUTPUT"

  full:
    runs-on: ubuntu-24.04
    needs: shards
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.shards.outputs.names) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # the upgrade tests build earlier releases
      - uses: ./.github/actions/make
        with:
          arguments: test-full SUITE=${{ matrix.shard }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ matrix.shard }}
          path: target/test-full

  soak:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/make
        with:
          arguments: soak SEED=${{ github.run_number }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: soak
          path: target/soak
