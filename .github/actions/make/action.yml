name: make
description: Runs make as root in Debian 12, where the targets install their own prerequisites.
inputs:
  arguments:
    description: Targets and variables, such as `test SUITE=rust`
    required: true
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: ${{ runner.temp }}/micromamba/micromamba
        init-shell: none
    - shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
      run: $GITHUB_ACTION_PATH/run.sh $ARGUMENTS
