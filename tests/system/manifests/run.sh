#!/usr/bin/env bash
# Runs the Compose files under Docker, and kubernetes.yml under a kubelet, with the commands of "keva help containers".
# `scripts/check.sh manifests` fetches the engines, makes the images, and runs this.
# Usage: KEVA_BIN=PROGRAM IMAGES=DIRECTORY tests/system/manifests/run.sh [CASE...]
#
# IMAGES has the image of the program. Its folder `older` has the image and the kubernetes.yml of the last release.
#
#   can_run.sh       says what this machine lacks
#   machine.bash     keeps the engines from changing this machine
#   images.bash      makes the images that a registry would provide
#   docker.bash      the cases under Docker
#   cluster.bash     starts a Kubernetes with one host
#   kubernetes.bash  the cases under Kubernetes
set -eEuo pipefail
ENGINES=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")")
PACKAGE=$(realpath -- "$ENGINES/../../../scripts/package")
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
IMAGES=$(realpath -- "${IMAGES:?must name the directory with the images}")
readonly ENGINES PACKAGE
# Each case starts engines of its own, which keep a processor busy for a while.
CASES_AT_ONCE=${CASES_AT_ONCE:-2}
CASE_SECONDS_MAX=${CASE_SECONDS_MAX:-1200}

# shellcheck source=tests/system/hosts/lib.bash
source "$ENGINES/../hosts/lib.bash"
# shellcheck source=tests/excerpts.bash
source "$ENGINES/../../excerpts.bash"
# shellcheck source=tests/system/manifests/machine.bash
source "$ENGINES/machine.bash"
# shellcheck source=tests/system/manifests/images.bash
source "$ENGINES/images.bash"
# shellcheck source=tests/system/manifests/docker.bash
source "$ENGINES/docker.bash"
# shellcheck source=tests/system/manifests/cluster.bash
source "$ENGINES/cluster.bash"
# shellcheck source=tests/system/manifests/kubernetes.bash
source "$ENGINES/kubernetes.bash"

if [[ -n ${IS_CONFINED:-} ]]; then
    run_cases "$@"
else
    "$ENGINES/can_run.sh"
    in_own_control_groups env IS_CONFINED=1 "$ENGINES/run.sh" "$@"
fi
