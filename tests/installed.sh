#!/usr/bin/env bash
# Does what the help says to do with an installed Keva, line by line, on a booted Debian that has nothing else.
# `scripts/check.sh package` boots one, with the package in the home directory, and runs this there as root.
set -eEuo pipefail
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/excerpts.bash"
# shellcheck source=tests/harness/network.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/harness/network.bash"

sudo() {
    DEBIAN_FRONTEND=noninteractive "$@"
}

make_network
trap 'journalctl --no-pager --unit keva' ERR
cd
run_excerpt first-package 's:target/package/::'
cp /usr/share/doc/keva/examples/keva.toml .
run_excerpt trial-nodes
[[ $(keva get app/colour --endpoint localhost:8382) == blue ]]
kill %1 %2 %3
wait
unset KEVA_ENDPOINT
echo 'installed, and three nodes tried on one host'

# At most 1.5 of 10 is open to the unit.
systemd-analyze security --offline=true --threshold=15 /usr/lib/systemd/system/keva.service | tail -n 1

excerpt cluster-settings >keva.toml
run_excerpt cluster-secret
run_excerpt start-service
ip address add 192.0.2.11/24 dev lan
line=$(excerpt start-node)
for host in host2 host3; do
    make_host "$host" "1${host#host}"
    cp keva.toml keva.secret "$host"
    start_on "$host" sh -c "exec ${line//host1/$host}"
done
export KEVA_ENDPOINT=host1:8380 KEVA_ACCESS_FILE=$HOME/root.access
keva put greeting hello
[[ $(keva get greeting) == hello ]]
echo 'three nodes with a secret, one of them a service'

# What the example reloads.
printf '[Service]\nExecStart=sleep infinity\nExecReload=cp /etc/app.conf /run/app.conf\n' >/etc/systemd/system/app.service
systemctl start app
line=$(excerpt reload-service)
eval "$line &"
watcher=$!
keva put app/config new
timeout 30 sh -c 'until grep -qx new /run/app.conf; do sleep 0.1; done' 2>/dev/null
echo 'a service got its configuration'

# Users still run copies of the example units that release 0.8.0 shipped.
copied=/srv/tests/process/releases/stored/bd80092-examples
systemd-analyze verify $copied/*.service 2>&1 | diff /dev/null -
run_excerpt service-tokens '/scp/d; /export/d; s/worker --for lock/report --for once/' 2>&1 >/dev/null | diff /dev/null -
run_excerpt address-token
# The drill shortens the period of the crontab line.
install -m 600 report.access /etc
printf '#!/bin/sh\necho written\n' | install /dev/stdin /usr/local/bin/report
line=$(sed -n 's/^0 3 \* \* \* root //p' $copied/report.cron)
[[ $(env -i sh -c "$line; $line") == written ]]
echo 'systemd accepts the copied units'

run_excerpt address-install
run_excerpt report-install
[[ $(ip -brief address show dev lan) == *' 192.0.2.100/32'* ]]
systemd-analyze verify /etc/systemd/system/keva-* 2>&1 | diff /dev/null -
keva service uninstall address
keva service uninstall report
[[ $(ip -brief address show dev lan) != *' 192.0.2.100/32'* ]]
echo 'an address and a job were installed and uninstalled'

# After a crash of nginx, its file can name another process. SIGHUP would end this shell.
echo $$ >nginx.pid
[[ $(/usr/share/doc/keva/examples/reload-nginx nginx.pid) == *'nginx does not run'* ]]
echo 'reload-nginx left another process alone'

systemctl stop keva
chown -R root: /var/lib/keva
systemctl start keva
[[ $(keva get greeting) == hello ]]
echo 'started again with files that root has made'

[[ $(stat -c '%U:%G %a' /etc/keva) == 'keva:keva 750' ]]
chown root:keva /etc/keva
chmod 0710 /etc/keva
process=$(systemctl show --property MainPID keva)
dpkg --install keva_*.deb >/dev/null
[[ $(stat -c '%U:%G %a' /etc/keva) == 'root:keva 710' ]]
[[ $(systemctl show --property MainPID keva) != "$process" && $(keva get greeting) == hello ]]
echo 'an upgrade restarted the node, and kept the owner and mode of /etc/keva'

printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d
process=$(systemctl show --property MainPID keva)
dpkg --install keva_*.deb >/dev/null
[[ $(systemctl show --property MainPID keva) == "$process" ]]
rm /usr/sbin/policy-rc.d
echo 'an upgrade obeyed policy-rc.d'

systemctl stop keva
run_excerpt check-files | tail -n 1

kill "$watcher"
stop_on host2
stop_on host3
unset KEVA_ENDPOINT
rm -r /var/lib/keva
keva init --working-directory /var/lib/keva
run_excerpt production-service 's/host1,host2,host3/host1/'
keva access add single --write app/ --secret-file keva.secret
keva put app/greeting hello --access-file single.access
systemctl stop keva
rm /etc/default/keva
echo 'a single node as a service'

cp /usr/bin/keva /usr/lib/systemd/system/keva.service .
apt-get purge -y keva >/dev/null
[[ ! -e /usr/bin/keva ]]
echo 'removed'

dpkg --install keva_*.deb >/dev/null
[[ $(stat -c '%U:%G %a' /etc/keva) == 'root:keva 710' ]]
dpkg --purge keva >/dev/null 2>&1
rm -r /etc/keva
dpkg-statoverride --add root root 0711 /etc/keva
dpkg --install keva_*.deb >/dev/null
[[ $(stat -c '%U:%G %a' /etc/keva) == 'root:root 711' ]]
echo 'installed again, with the owner and mode that the administrator has chosen'

dpkg --purge keva >/dev/null 2>&1
userdel keva
rm -rf /etc/keva /var/lib/keva
unset KEVA_ACCESS_FILE
run_excerpt without-package
run_excerpt production-service
line=$(excerpt more-nodes)
for host in host2 host3; do
    rm -r "$host/keva-data" "$host/keva.toml"
    cat /etc/hosts >"$host/etc/hosts"
    start_on "$host" sh -c "exec $line"
done
mkdir clients
cp keva.secret clients
cd clients
run_excerpt first-tokens
keva status --strict --wait 5m --access-file root.access
systemctl is-enabled keva
echo 'without the package, a node of three is a service that starts at boot'
