name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: make --silent shards | grep -v '^rust-' | jq -Rnr '"shards=\([inputs])"' >>"$GITHUB_OUTPUT"
      - uses: ./.github/actions/make
        with:
          arguments: binaries
          cache: binaries
      - run: tar -cf binaries.tar --exclude '*.d' target/release/ottla-* # an artifact alone loses the file modes
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: binaries
          path: binaries.tar
          retention-days: 3

  # One job for the three shards, because they share a build.
  rust:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/make
        with:
          arguments: test-full SUITE=rust
          cache: rust
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: always()
        with:
          name: rust
          path: target/test-full

  full:
    runs-on: ubuntu-24.04
    needs: build
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.build.outputs.shards) }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the upgrade tests build the last release
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: binaries
      - run: tar -xf binaries.tar
      - uses: ./.github/actions/make
        with:
          arguments: test-full SUITE=${{ matrix.shard }} BUILT=1
          cache: ${{ startsWith(matrix.shard, 'e2e-alone') && 'upgrades' || matrix.shard == 'e2e-newest' && 'newest' || startsWith(matrix.shard, 'e2e') && 'kind' || 'clients' }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: always()
        with:
          name: shard-${{ matrix.shard }}
          path: target/test-full

  soak:
    runs-on: ubuntu-24.04
    needs: build
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: binaries
      - run: tar -xf binaries.tar
      - uses: ./.github/actions/make
        with:
          arguments: soak SEED=${{ github.run_number }} BUILT=1
          cache: kind
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: always()
        with:
          name: soak
          path: target/soak
