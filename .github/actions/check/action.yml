name: Check
description: Runs a command with Hearth's cache, which is saved after a failure too, and keeps the tests' times.
inputs:
  command:
    description: The command. It must end before the job's timeout, or the cache stays empty.
    required: true
  name:
    description: The name of the cache and of the artifact.
    required: true
runs:
  using: composite
  steps:
    - run: git config --global --add safe.directory "$PWD"
      shell: bash
    - id: cache
      uses: actions/cache/restore@v6
      with:
        path: |
          ~/.cache/hearth/dependencies
          ~/.cache/hearth/releases/*-x86_64
          ~/.cache/hearth/rocksdb
          ~/.cache/hearth/tools
        key: ${{ inputs.name }}-${{ hashFiles('Cargo.*', '.cargo/tests.toml', 'scripts/setup.sh', 'scripts/build/*', 'tests/releases/*/data.tar.xz') }}
        restore-keys: ${{ inputs.name }}-
    - id: command
      run: ${{ inputs.command }}
      shell: bash
    # A key is written only once, so an incomplete cache gets one of its own.
    - if: always() && steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v6
      with:
        path: |
          ~/.cache/hearth/dependencies
          ~/.cache/hearth/releases/*-x86_64
          ~/.cache/hearth/rocksdb
          ~/.cache/hearth/tools
        key: ${{ steps.cache.outputs.cache-primary-key }}${{ steps.command.outcome != 'success' && format('-{0}', github.run_id) || '' }}
    - if: always()
      uses: actions/upload-artifact@v7
      with:
        name: test-times-${{ inputs.name }}
        path: target/test-times
        overwrite: true
