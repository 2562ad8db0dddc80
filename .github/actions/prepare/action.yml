name: Prepare the container
description: Adds what scripts/check.sh does not install itself to the Debian image for Rust.

runs:
  using: composite
  steps:
    - name: Install the linters for Rust, and Python's virtual environments
      shell: bash
      run: |
        rustup component add clippy rustfmt
        apt-get -qq update
        apt-get -qq -y --no-install-recommends install python3-venv
        # The clone belongs to the runner's user, and the checks run as root.
        git config --global --add safe.directory "$GITHUB_WORKSPACE"

    - name: Install Node.js
      uses: actions/setup-node@v6
      with:
        node-version: 26

    # For Terraform, OpenTofu, actionlint and Rust for macOS, which Debian does not have.
    - name: Install micromamba
      uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
        generate-run-shell: false
        post-cleanup: none
