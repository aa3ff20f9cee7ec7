name: make
description: Runs make as root in Debian 12, where the targets install their own prerequisites.
inputs:
  arguments:
    description: Targets and variables, such as `test SUITE=rust`
    required: true
  cache:
    description: Jobs with the same name here share compiled dependencies and downloads. Without a name, nothing is cached.
    default: ""
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
      with:
        micromamba-binary-path: ${{ runner.temp }}/micromamba/micromamba
        init-shell: none
    # Cargo recompiles the workspace's own crates, because the checkout is newer than the cache.
    - uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      if: inputs.cache != ''
      with:
        path: |
          /tmp/cache/ottla
          target/*/build
        key: ${{ inputs.cache }}-${{ hashFiles('Cargo.*', 'rust-toolchain.toml', '.python-version', 'kind/**', '!kind/*.md', 'tools/checks.sh', 'tests/*.*', 'tests/apache/**', 'tests/*go*/**') }}
    - shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
      run: $GITHUB_ACTION_PATH/run.sh $ARGUMENTS
