#!/usr/bin/env bash
# Terraform keeps its state and lock in Keva, as src/help/integrations.md says.
# Usage: tests/integrations/doors/terraform.sh terraform|tofu [CASE...]
readonly TOOL=${1:?name the program: terraform or tofu}
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
shift
export CHECKPOINT_DISABLE=1 TF_INPUT=0 TF_CLI_ARGS=-no-color

tool() { timeout "$PATIENCE" "$TOOL" "$@"; }
apply() { tool apply -auto-approve -var "word=$1" "${@:2}"; }

# refused PATTERN COMMAND...: the command fails, and says why.
refused() {
    if "${@:2}" >refused.log 2>&1 || ! grep -q -- "$1" refused.log; then
        echo "expected a failure with '$1' from: ${*:2}" | cat - refused.log | cut -c -200 >&2
        return 1
    fi
}

# Starts an apply, and returns when it holds the lock. It stays in its provisioner until the file `held` is removed.
begin_apply() {
    "$TOOL" apply -auto-approve -var "word=$1" -var hold=true &
    holder=$!
    wait_until test -e held
}

finish_apply() {
    rm held
    wait "$holder"
}

# The stored state has this word, and the lock is free.
settled() {
    [[ $(tool output -raw word) == "$1" ]]
    [[ $(keva keys terraform/home/) == terraform/home/state ]]
}

# The holder's ID in the last refusal. Under "Lock Info", Terraform 1.11 shows the refused run instead of the holder.
named_id() { sed -n 's/.*ID=//p' refused.log; }

case_apply() {
    tool init
    apply first
    settled first
}

case_second_apply_is_refused() {
    begin_apply second
    refused 'Error acquiring the state lock' apply intruder
    keva get terraform/home/lock | grep "\"ID\":\"$(named_id)\".*\"Who\":\"$(id -un)@"
    finish_apply
    settled second
}

case_force_unlock() {
    begin_apply killed
    crash "$holder"
    rm held
    refused 'Error acquiring the state lock' apply third
    tool force-unlock -force "$(named_id)"
    apply third
    settled third
}

# The tool knows only host1, so another node must lead.
case_leader_is_killed() {
    begin_apply fourth
    wait_until curl -sSf -K root.access -X POST "https://$NETWORK.1:8380/v1/cluster/leader?to=host2"
    crash_node 2
    finish_apply
    settled fourth
    start_node 2
    wait_for_nodes
}

case_own_node_restarts() {
    TF_LOG=debug TF_LOG_PATH=debug.log begin_apply fifth
    crash_node 1
    rm held
    wait_until grep 'POST .* retrying' debug.log
    start_node 1
    wait "$holder"
    settled fifth
}

case_other_tokens_are_refused() {
    local token
    keva access add other --write terraform/other/
    token=$(keva access show other.access --token)
    TF_HTTP_PASSWORD=$token refused 'invalid auth' apply intruder
    TF_HTTP_PASSWORD=$token refused 'invalid auth' tool state pull
    TF_HTTP_PASSWORD='' refused 'requires auth' tool state pull
    settled fifth
}

# The token of Terraform is enough for the undo.
case_wrong_state_is_undone() {
    local undo=(keva undo terraform/home/state --access-file terraform.access)
    apply right
    echo '{"version": 4, "serial": 1, "lineage": "another", "outputs": {}, "resources": []}' >wrong.tfstate
    tool state push -force wrong.tfstate
    refused '1 to add' tool plan -detailed-exitcode -var word=right
    "${undo[@]}" | grep '(by terraform at '
    tool plan -detailed-exitcode -var word=right

    begin_apply running
    refused 'its lock is held' "${undo[@]}"
    finish_apply
    settled running
}

case_state_is_too_large() {
    local node
    apply small
    refused 'HTTP error: 413' apply large -var padding=1100000
    settled small
    printf '%s\n' '[limits]' "max_value_size = '2MiB'" >>keva.toml
    for node in 1 2 3; do
        crash_node "$node"
        start_node "$node"
        wait_for_nodes
    done
    tool state push errored.tfstate
    settled large
}

# use_backend LOCK_PATH [SETTING...]: the block of the help page, with this path after the lock's address, and more settings.
use_backend() {
    excerpt terraform-backend | sed -E "$OWN_ADDRESSES; /lock_address/s|\"$|$1\"|" >backend.tf
    local settings=("${@:2}")
    tool init -reconfigure "${settings[@]/#/-backend-config=}"
}

# with_other_methods WORD LOCK_PATH SETTING...: locks and unlocks work, and none of them changes the state.
with_other_methods() {
    local state
    state=$(keva get terraform/home/state)
    use_backend "${@:2}"
    tool plan -var "word=$1"
    [[ $(keva get terraform/home/state) == "$state" ]]

    begin_apply "$1"
    refused 'Error acquiring the state lock' apply intruder
    # Other methods and addresses of the same state share its lock.
    [[ $(keva get terraform/home/lock) == *"$(named_id)"* ]]
    finish_apply
    settled "$1"

    begin_apply killed
    crash "$holder"
    rm held
    state=$(keva get terraform/home/state)
    refused 'Error acquiring the state lock' apply intruder
    tool force-unlock -force "$(named_id)"
    # The second one finds no lock.
    tool force-unlock -force "$(named_id)"
    [[ $(keva get terraform/home/state) == "$state" ]]
    [[ $(keva keys terraform/home/) == terraform/home/state ]]
}

case_block_from_gitlab() { with_other_methods gitlab /lock lock_method=POST unlock_method=DELETE; }
case_post_and_delete_at_the_state() { with_other_methods posted '' lock_method=POST unlock_method=DELETE; }
case_put_for_state_and_lock() { with_other_methods put '' update_method=PUT lock_method=PUT unlock_method=DELETE; }

start_cluster
run_excerpt terraform-token "$OWN_ADDRESSES" >>commands.log 2>&1
excerpt terraform-backend | sed -E "$OWN_ADDRESSES" >backend.tf
# terraform_data is built in, so no provider is downloaded.
cat >main.tf <<'TEXT'
variable "word" {}
variable "hold" { default = false }
variable "padding" { default = 0 }
resource "terraform_data" "step" {
  triggers_replace = var.word
  provisioner "local-exec" {
    command = var.hold ? "touch held; timeout 300 sh -c 'while [ -e held ]; do sleep 0.1; done'" : "true"
  }
}
output "word" { value = terraform_data.step.triggers_replace }
output "padding" {
  value     = format("%${var.padding + 1}s", "")
  sensitive = true
}
TEXT
# Each case starts with the state that the one before it has left.
(($# > 0)) || set -- second_apply_is_refused force_unlock leader_is_killed own_node_restarts other_tokens_are_refused \
    block_from_gitlab post_and_delete_at_the_state put_for_state_and_lock wrong_state_is_undone state_is_too_large
for name in apply "$@"; do
    "case_$name" >"$name.log"
    echo "$TOOL: ${name//_/ }"
done
