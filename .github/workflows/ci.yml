# actionlint checks these workflows, but they have not run on GitHub or any other host.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      stages:
        description: Stages of .ci/run, instead of the default ones
        type: string
        default: ""

permissions:
  contents: read

jobs:
  ci:
    # The container is privileged, so the runner must be a machine that is discarded after the job.
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The lint and the upgrade tests build earlier releases.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/micromamba-bin/micromamba
          init-shell: none
      - name: Free disk space, and allow user namespaces
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # The installers need root on Debian 12. The tests create namespaces, cgroups and loop devices, and mount
      # overlays in /tmp, which therefore is a volume. The checkout is copied so that root owns it.
      # The runner keeps no counter, so the run's number chooses the share of the heavy tests.
      - name: Run CI in Debian 12
        env:
          STAGES: ${{ inputs.stages }}
        run: |
          docker run --rm --init --privileged --cgroupns host --env CI --env STAGES --env GITHUB_RUN_NUMBER \
            --volume /dev:/dev --volume /tmp \
            --volume "$RUNNER_TEMP/micromamba-bin/micromamba:/usr/local/bin/micromamba:ro" \
            --volume "$RUNNER_TEMP/muster:/root/.cache/muster" \
            --volume "$GITHUB_WORKSPACE:/checkout:ro" \
            golang:1.27-bookworm bash -c 'cp -r /checkout /muster && /muster/.ci/run $STAGES'
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: repeated-tests
          path: ${{ runner.temp }}/muster/repeated-tests
          if-no-files-found: ignore
