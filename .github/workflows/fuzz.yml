name: Fuzz targets

on:
  pull_request:
    paths: [Cargo.toml, "broker/**", "crates/**", "fuzz/**"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/make
        with:
          arguments: fuzz-build
