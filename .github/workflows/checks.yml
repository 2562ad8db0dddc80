name: Checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '23 2 * * *'
  # Starts the night tier by hand.
  workflow_dispatch:
  # The workflow "Release" runs all tiers.
  workflow_call:
    inputs:
      all:
        type: boolean
        required: true

permissions:
  contents: read

# A new commit in a pull request ends the run for the previous one.
concurrency:
  group: ${{ github.workflow }}-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

# With --strict, no check may be skipped, except "install" on a runner that cannot boot a systemd. A job whose only stage is
# skipped always fails.
# The checks need root, mounts, network namespaces and Debian 12's packages
# (Ubuntu has Chromium only as a snap). So the jobs for Linux run in a privileged container, and get no secrets.
jobs:
  commit:
    # The night tier includes this one.
    if: ${{ !inputs.all && (github.event_name == 'push' || github.event_name == 'pull_request') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      # Together, these are the commit tier: tests/scripts.sh checks that.
      matrix:
        include:
          - job: lints
            stages: format references links scripts python javascript lints night-lints documentation
          - job: tests
            stages: tests
          - job: integrations
            stages: packages api browser alerts doors install upgrade
    name: ${{ matrix.job }}
    container:
      image: rust:1.100-bookworm
      # --init collects the processes whose parents the tests kill.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          # The stage "upgrade" builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - id: rust
        run: echo "version=$(rustc --version | cut -d ' ' -f 2)" >>"$GITHUB_OUTPUT"
      - name: Keep the compiled dependencies and the last release
        uses: actions/cache@v5
        with:
          key: ${{ matrix.job }}-${{ steps.rust.outputs.version }}-${{ hashFiles('Cargo.*', 'scripts/check/releases.bash') }}
          path: |
            /usr/local/cargo/registry
            ~/.cache/keva-releases
            target/debug
            target/lints
            target/sim
      - run: .ci/run ${{ matrix.stages }}

  # The scripts need Linux, so this uses only cargo.
  macos:
    if: inputs.all || github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: sh src/version.sh
      - run: cargo test --locked --no-fail-fast --lib --test=config --test=http --test=kv --test=raft --test=watch
      # The tests with processes need more loopback addresses than macOS has.
      - name: Run a node and some commands
        run: |
          cargo build --locked
          PATH=$PWD/target/debug:$PATH
          keva --working-directory "$RUNNER_TEMP/node" &
          keva status --wait 1m
          keva put app/greeting hello
          greeting=$(keva lock deploy -- keva env app/ -- printenv GREETING)
          # Bash 3.2 would go on after a false [[ ]].
          test "$greeting" = hello
          kill "$!"
          wait "$!"

  night:
    if: inputs.all || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      # Together, these are the night tier: tests/scripts.sh checks that.
      matrix:
        include:
          - job: commit tier
            stages: --commit
          - job: simulation
            stages: simulation
          - job: planted bugs
            stages: mutants
          - job: model checker
            stages: model
          - job: storage and decoders
            stages: oracle powercut fuzz
          - job: other systems
            stages: posix
          - job: clusters
            stages: chaos package-faults web-servers libraries firefox hosts patroni
          - job: container engines
            stages: manifests
            # The engines need control groups with controllers, which the container's own group cannot pass on.
            # modprobe needs the modules of the runner's kernel.
            options: --cgroupns host --volume /lib/modules:/lib/modules:ro
    name: night, ${{ matrix.job }}
    container:
      image: rust:1.100-bookworm
      # The stage "powercut" creates loop devices, which appear only in the host's /dev.
      options: --privileged --init --volume /dev:/dev ${{ matrix.options }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Install Patroni and PostgreSQL
        if: contains(matrix.stages, 'patroni')
        run: apt-get -qq -y --no-install-recommends install patroni python3-etcd python3-idna postgresql-15
      - name: Load the kernel module that kube-proxy needs
        if: matrix.stages == 'manifests'
        run: apt-get -qq -y --no-install-recommends install kmod && modprobe br_netfilter
      - name: Keep the seeds that found the planted bugs
        if: matrix.stages == 'mutants'
        uses: actions/cache@v5
        with:
          key: seeds-${{ github.run_id }}
          restore-keys: seeds-
          path: target/mutants/seeds
      - run: .ci/run ${{ matrix.stages }}

  all:
    if: inputs.all
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      # With the night tier, these are the tier "all": tests/scripts.sh checks that.
      matrix:
        include:
          - job: the last release
            stages: release counts compare old-tests demo
          - job: other systems
            stages: arm macos
          - job: memory
            stages: memory
          - job: packages
            stages: package container fresh
          - job: drill
            stages: drill
          - job: shared disk
            stages: shared-disk
    name: all, ${{ matrix.job }}
    container:
      image: rust:1.100-bookworm
      # Memory limits and booted Debians need control groups with controllers, and their disks need loop devices.
      options: --privileged --init --cgroupns host --volume /dev:/dev --volume /lib/modules:/lib/modules:ro
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/run ${{ matrix.stages }}
