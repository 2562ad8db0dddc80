#!/usr/bin/env bash
# Ansible reads and writes keys, as src/help/integrations.md says.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

# play [SED_SCRIPT]: runs the help's playbook for this machine, after the script has changed it.
play() {
    excerpt ansible-playbook | sed -E "$OWN_ADDRESSES; s|/etc/|$SCRATCH/|; ${1:-}" >playbook.yml
    # Ansible needs UTF-8, and refuses standard streams that do not block.
    LC_ALL=C.UTF-8 ANSIBLE_CONFIG=$SCRATCH/ansible.cfg ansible-playbook --inventory web1, --connection local playbook.yml \
        </dev/null >ansible.log 2>&1
}

install_keva
printf '%s\n' '[defaults]' 'gathering = explicit' 'interpreter_python = {{ ansible_playbook_python }}' \
    "remote_tmp = $SCRATCH/remote" 'nocolor = true' 'pipelining = true' >ansible.cfg
start_cluster
add_token ansible --write app/
run_excerpt ansible-token
printf 'two, short\nlines' >password
keva put app/password --file password

play
grep -q 'changed=2' ansible.log
cmp password app.password
[[ $(keva get app/release/web1) == 1.4 ]]
play
grep -q 'changed=0' ansible.log

# A mistyped key is an error only with missing=404.
fails play 's|app/password|app/pasword|; /no_log/d'
grep -q 'HTTP Error 404' ansible.log
cmp password app.password
play 's|app/password\?missing=404|app/pasword|'
cmp /dev/null app.password
echo 'ansible: reads a key, reports only real changes, and stops at a mistyped key'
