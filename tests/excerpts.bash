# shellcheck shell=bash
# All that scripts take from README and the help. Load it with `source`.
# The stage "references" of scripts/check.sh checks the table and its uses, and runs none of the commands.

EXCERPTS_ROOT=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")/..")
readonly EXCERPTS_ROOT

# The columns: name, page, language, text. Exactly one block of that language must contain the text. With "line" as the
# language, exactly one line in all blocks must be the text. With "inline", exactly one piece of code within a sentence must
# contain it. VERSION stands for the version in Cargo.toml.
readonly EXCERPTS="\
demo                 README.md                 line     scripts/cluster.sh demo
all-tests            README.md                 line     scripts/check.sh short
store-nodes          README.md                 sh       ./workdir1
store-session        README.md                 console  -X DELETE
rollout-pull         README.md                 inline   keva pull nginx/
first-package        src/help/cluster.md       line     sudo apt install ./target/package/keva_VERSION_\$(dpkg --print-architecture).deb
first-secret         src/help/cluster.md       sh       scripts/package.sh
first-nodes          src/help/cluster.md       sh       scp target/package/keva_VERSION_*.deb
first-tokens         src/help/cluster.md       sh       keva access add root
first-address        src/help/cluster.md       sh       keva service install address
first-failover       src/help/cluster.md       inline   sudo reboot
first-services       src/help/cluster.md       inline   keva services --access-file
stopped-typo         src/help/rollout.md       text     keva rollout nginx/
more-nodes           src/help/cluster.md       sh       keva --join host1,host2,host3 --secret-file
first-node           src/help/cluster.md       sh       keva init
without-package      src/help/install.md       sh       useradd
failover-mail        src/help/monitoring.md    sh       keva watch --prefix address/lock
failover-token       src/help/monitoring.md    inline   keva access add failover
backup-token         src/help/backup.md        inline   keva access add backup --read
backup-crontab       src/help/backup.md        text     put _services/backup/nightly
backup-check-line    src/help/backup.md        text     services --strict backup
retire-host          src/help/services.md      inline   keva rm _services/
restore-keys         src/help/backup.md        line     $ keva restore --merge --key greeting backups 2>/dev/null
cargo-install        src/help/install.md       line     cargo install --locked --git URL
trial-nodes          src/help/tutorial.md      console  start host1; start host2
production-service   src/help/cluster.md       sh       echo 'KEVA_OPTIONS
reboot-check         src/help/cluster.md       sh       keva services --strict
rolling-reboot       src/help/cluster.md       sh       /run/rebooting
rolling-upgrade      src/help/cluster.md       sh       keva_VERSION_\$architecture.deb
heartbeat-crontab    src/help/monitoring.md    text     curl -fsS URL
monitor-token        src/help/monitoring.md    inline   keva access add monitor
monitor-crontab      src/help/monitoring.md    text     sh monitor.sh services
monitor-script       src/help/monitoring.md    sh       for wait in 10s 4m
certificate-settings src/help/security.md      toml     certificate_file
certificate-variable src/help/security.md      inline   export KEVA_CONFIG_FILE
certificate-update   src/help/security.md      inline   keva access add NAME --config-file
add-secret           src/help/security.md      line     $ keva secret --rotate keva.secret
drop-secret          src/help/security.md      line     $ sed -i '\$d' keva.secret
secret-to-nodes      src/help/security.md      sh       sudo systemctl restart keva
update-access-files  src/help/security.md      line     $ (for name in root web backup; do keva access add \$name --secret-file keva.secret || exit; done)
files-to-services    src/help/security.md      sh       keva-*.access
container            src/help/containers.md    sh       podman load -i target/package/keva_VERSION_amd64.tar
three-containers     src/help/containers.md    inline   -f scripts/package/compose.yml
secret-containers    src/help/containers.md    sh       compose.secret.yml up
copy-program         src/help/containers.md    dockerfile /usr/local/bin/keva
copy-libraries       src/help/containers.md    dockerfile /lib64
kubernetes-install   src/help/containers.md    sh       kubectl create secret generic keva --from-file
kubernetes-forward   src/help/containers.md    inline   kubectl port-forward
kubernetes-tokens    src/help/containers.md    sh       kubectl create secret generic web-access
kubernetes-endpoint  src/help/containers.md    inline   KEVA_ENDPOINT=
kubernetes-curl      src/help/containers.md    inline   curl -K web.access
kubernetes-volume    src/help/containers.md    inline   kubectl delete pvc/
kubernetes-grow      src/help/containers.md    inline   replicas: 5
kubernetes-shrink    src/help/containers.md    sh       keva remove keva-4
kubernetes-upgrade   src/help/containers.md    sh       keva status --strict
backup-cronjob       src/help/containers.md    yaml     kind: CronJob
kubernetes-backup    src/help/containers.md    sh       kubectl apply -f backup.yml
kubernetes-backup-now src/help/containers.md   sh       kubectl create job backup-now
restore-job          src/help/containers.md    yaml     name: keva-restore
kubernetes-restore   src/help/containers.md    sh       kubectl create -f restore.yml
cluster-settings     src/help/cluster.md       toml     address='192.0.2.11'
cluster-secret       src/help/cluster.md       console  keva token --config-file keva.toml root root.access
start-service        src/help/cluster.md       sh       keva.toml keva.secret /etc/keva
start-node           src/help/cluster.md       inline   keva --config-file ./keva.toml --node-identity host1
reload-service       src/help/scripting.md     sh       /etc/app.conf && systemctl reload app
check-files          src/help/recovery.md      sh       keva check --working-directory /var/lib/keva
checked-server       src/help/locks.md         sh       keva hold web/host1
nginx-template       src/help/integrations.md  jinja    /etc/keva/web.conf.j2
nginx-proxy          src/help/integrations.md  sh       keva pull web/ /etc/nginx
haproxy-template     src/help/integrations.md  jinja    /etc/keva/web.cfg.j2
haproxy-proxy        src/help/integrations.md  sh       keva pull web/ /etc/haproxy
nginx-in-front       src/help/api.md           nginx    upstream keva
haproxy-in-front     src/help/api.md           text     backend keva
service-tokens       src/help/services.md      sh       keva access add worker
address-token        src/help/floating-address.md inline   keva access add address
rollout-tokens       src/help/rollout.md       sh       keva access add nginx
address-install      src/help/floating-address.md sh    service install address --address
worker-install       src/help/services.md      sh       service install worker --user
container-install    src/help/services.md      sh       service install container
compose-plugin       src/help/services.md      sh       .ClientInfo.Plugins
compose-token        src/help/services.md      inline   keva access add stack
compose-install      src/help/services.md      sh       service install stack --unit
compose-unit         src/help/services.md      ini      com.docker.compose.project
packaged-install     src/help/services.md      sh       service install packaged
group-token          src/help/groups.md        inline   keva access add mqtt
group-install        src/help/groups.md        sh       service install mqtt
group-by-hand        src/help/groups.md        sh       sudo touch /run/keva-mqtt/held
group-off            src/help/groups.md        sh       disable --now keva-mqtt
group-stop-by-hand   src/help/groups.md        sh       sudo rm /run/keva-mqtt/held
group-on             src/help/groups.md        inline   enable --now keva-mqtt
iscsi-target         src/help/iscsi.md         sh       /backstores/block create
iscsi-existing       src/help/iscsi.md         sh       chattr -R
iscsi-retry          src/help/iscsi.md         sh       Restart=on-failure
iscsi-name           src/help/iscsi.md         sh       InitiatorName=
iscsi-login          src/help/iscsi.md         sh       iscsiadm -m discovery
iscsi-format         src/help/iscsi.md         sh       mkfs.ext4
iscsi-install        src/help/iscsi.md         sh       service install db
iscsi-enlarge        src/help/iscsi.md         sh       resize2fs
iscsi-growpart       src/help/iscsi.md         inline   growpart
iscsi-show           src/help/iscsi.md         inline   keva-scsi show
iscsi-clear          src/help/iscsi.md         inline   keva-scsi clear
iscsi-by-hand        src/help/install.md       sh       install keva-scsi /usr/bin
report-install       src/help/services.md      sh       service install report
files-publish        src/help/rollout.md       inline   keva push conf.d
files-install        src/help/rollout.md       sh       service install nginx
firewall-publish     src/help/rollout.md       sh       keva push nftables.d
firewall-monitor     src/help/rollout.md       sh       ~probe/.ssh/authorized_keys
firewall-install     src/help/rollout.md       sh       service install firewall
blog-publish         src/help/rollout.md       sh       keva put blog/title
blog-install         src/help/rollout.md       sh       service install blog
terraform-token      src/help/integrations.md  console  keva access add terraform
terraform-backend    src/help/integrations.md  hcl      /v1/terraform/home
prometheus-targets   src/help/integrations.md  console  keva access add prometheus
prometheus-settings  src/help/integrations.md  yaml     http_sd_configs
caddy-configuration  src/help/integrations.md  console  keva access add caddy
caddy-loader         src/help/integrations.md  json     /caddy/config
dnsmasq-server       src/help/integrations.md  sh       keva hold dns/host1
dnsmasq-names        src/help/integrations.md  sh       keva pull dns/
traefik-route        src/help/integrations.md  yaml     loadBalancer
traefik-service      src/help/integrations.md  sh       keva hold traefik/
traefik-pull         src/help/integrations.md  sh       keva pull traefik/
certbot-hook         src/help/integrations.md  sh       certbot certonly
certbot-pull         src/help/integrations.md  sh       keva pull tls/
ansible-token        src/help/integrations.md  sh       ansible.access
ansible-playbook     src/help/integrations.md  yaml     changed_when
age-backup           src/help/integrations.md  sh       age -R backup.pub
restic-backup        src/help/integrations.md  sh       restic backup --stdin
encrypted-restore    src/help/integrations.md  sh       restic dump latest
copy-clients         src/help/clients.md       sh       keva help clients > clients.txt
python-hello         src/help/clients.md       python   # hello.py
python-flags         src/help/clients.md       python   # flags.py
python-leader        src/help/clients.md       python   # leader.py
python-follow        src/help/client-recipes.md python   # follow.py
python-fenced        src/help/client-recipes.md python   # fenced.py
python-settings      src/help/clients.md       python   # settings.py
python-register      src/help/client-recipes.md python   # register.py
python-example       src/help/clients.md       python   # example.py
python-flask         src/help/client-recipes.md python   # flask_app.py
python-fastapi       src/help/client-recipes.md python   # fastapi_app.py
javascript-express   src/help/client-recipes.md js       // express_app.mjs
javascript-hello     src/help/clients.md       js       // hello.mjs
javascript-flags     src/help/clients.md       js       // flags.mjs
javascript-leader    src/help/clients.md       js       // leader.mjs
javascript-follow    src/help/client-recipes.md js       // follow.mjs
javascript-fenced    src/help/client-recipes.md js       // fenced.mjs
javascript-settings  src/help/clients.md       js       // settings.mjs
javascript-register  src/help/client-recipes.md js       // register.mjs
javascript-example   src/help/clients.md       js       // example.mjs"

# excerpt NAME: prints the block or line. Bash ignores its failure inside an argument, so assign it to a variable first.
excerpt() {
    local page language text version
    if ! read -r _ page language text < <(grep -- "^$1 " <<<"$EXCERPTS"); then
        echo "nothing is called $1 in tests/excerpts.bash; add a row for it" >&2
        return 1
    fi
    version=$(sed -n 's/^version = "\(.*\)"$/\1/p; /^version/q' "$EXCERPTS_ROOT/Cargo.toml")

    text=${text//VERSION/$version} awk -v name="$1" -v page="$page" -v language="$language" '
        BEGIN { text = ENVIRON["text"] }
        !fence && /^```/ { fence = $1; block = ""; next }
        /^```$/ {
            if (fence == "```" language && index(block, text)) { count++; found = block }
            fence = ""
        }
        fence { block = block $0 "\n" }
        fence && language == "line" && $0 == text { count++; found = $0 "\n" }
        !fence && language == "inline" {
            pieces = split($0, piece, "`")
            for (at = 2; at < pieces; at += 2) if (index(piece[at], text)) { count++; found = piece[at] "\n" }
        }
        END {
            if (count == 1) { printf "%s", found; exit }
            printf "%s: %s has %d matches (%s) for: %s\n", name, page, count, language, text > "/dev/stderr"
            print "Change the page or the row in tests/excerpts.bash, so that there is exactly one." > "/dev/stderr"
            exit 1
        }' "$EXCERPTS_ROOT/$page"
}

# run_excerpt NAME [SED_SCRIPT]: runs the commands in this shell, after the script has adapted them.
run_excerpt() {
    local commands
    commands=$(excerpt "$1" | sed -E "${2:-}") || return
    # A console block has prompts, and the output of its commands.
    if [[ $commands == '$ '* ]]; then commands=$(sed -n 's/^[$>] //p' <<<"$commands"); fi
    eval "$commands"
}

# The lines of the other shell scripts, without comments. tests/scripts.sh has wrong uses on purpose.
script_lines() {
    grep -rnv --include='*.sh' --include='*.bash' --exclude=excerpts.bash --exclude=scripts.sh '^ *#' \
        "$EXCERPTS_ROOT"/{scripts,tests}
}

# Each name that a script uses leads to one block, each row is used, and no script searches a page by itself.
check_excerpts() {
    local used name code=0
    used=$(script_lines | grep -oP '\b(run_|paste_)?excerpt \K[^ );"]+' | sort -u)
    for name in $used; do
        excerpt "$name" >/dev/null || code=1
    done

    while read -r name _; do
        if ! grep -qxF -- "$name" <<<"$used"; then
            echo "no script uses $name; remove its row from tests/excerpts.bash" >&2
            code=1
        fi
    done <<<"$EXCERPTS"

    if script_lines | grep -E '(\b(awk|cat|grep|head|sed|tail) |<).*\.md\b|\(keva help|keva help \w+ *[|>]' >&2; then
        echo 'these lines read a page by themselves; add a row to tests/excerpts.bash, and use that' >&2
        code=1
    fi
    return "$code"
}
