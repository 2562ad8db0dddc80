#!/usr/bin/env bash
# Backups go into age and restic, and come back, as src/help/integrations.md says.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

# Runs a block in a shell of its own, which lacks the pipefail of this one.
run_alone() { bash -c "$1" >>commands.log 2>&1; }

# restore TOOL [SED_SCRIPT]
restore() { run_excerpt encrypted-restore "/^$1 /!d; ${2:-}" >>commands.log 2>&1; }

install_keva
export KEVA_ACCESS_FILE=root.access RESTIC_REPOSITORY=repository RESTIC_PASSWORD_FILE=password RESTIC_CACHE_DIR=cache
start_cluster
age-keygen -o backup.key 2>>commands.log
age-keygen -y backup.key >backup.pub
echo 'only for this test' >password
restic init >>commands.log
age_backup=$(excerpt age-backup)
restic_backup=$(excerpt restic-backup)

keva put app/password open-sesame
run_alone "$age_backup"
run_alone "$restic_backup"
good=$(restic list snapshots)
fails grep -r open-sesame keva.age repository
for tool in age restic; do
    keva put app/password lost
    restore "$tool"
    [[ $(keva get app/password) == open-sesame ]]
done

# A backup that fails is noticed, and does not replace the file of age.
cp keva.age good.age
KEVA_ACCESS_FILE=missing.access fails run_alone "$age_backup"
cmp keva.age good.age
KEVA_ACCESS_FILE=missing.access fails run_alone "$restic_backup"

# restic saves a backup that breaks off. A restore refuses that snapshot, and takes the one before.
run_alone "${restic_backup/keva backup -/keva backup - | head -n -1}"
keva put app/password newer
fails restore restic
[[ $(keva get app/password) == newer ]]
restore restic "s/latest/$good/"
[[ $(keva get app/password) == open-sesame ]]

# After the loss of all hosts.
for node in 1 2 3; do crash_node "$node"; done
restore age 's/--merge/--working-directory keva-data/'
grep -rq open-sesame keva-data
echo 'age and restic: backups are encrypted and come back, and one that fails is noticed'
