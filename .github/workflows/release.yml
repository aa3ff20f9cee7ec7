name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    environment: release # docs/dev/releases.md lists its variables and secrets
    permissions:
      contents: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}
      SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
      RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Check that the tag is the version, and that REGISTRY is set
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml && test -n "$REGISTRY"
      - uses: ./.github/actions/make
        with:
          arguments: release test-release
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: always()
        with:
          name: reports-and-profile
          path: |
            target/test-full
            target/pgo/ottla-broker.profdata
      - uses: sigstore/cosign-installer@881c63bd87e38389154debd8331404ce7ca8a3ab # v4.1.4
        with:
          cosign-release: v2.6.0
      - run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make publish COSIGN_KEY=env://COSIGN_PRIVATE_KEY
        env:
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
          TRANSPARENCY_LOG: ${{ vars.TRANSPARENCY_LOG }}
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes "See CHANGELOG.md." "target/ottla-${GITHUB_REF_NAME#v}"/*
        env:
          GH_TOKEN: ${{ github.token }}
