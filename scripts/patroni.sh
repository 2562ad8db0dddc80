#!/usr/bin/env bash
# Writes this host's configuration for Patroni with Keva: see --help and `keva help patroni`.
set -euo pipefail

readonly DIRECTORY=/etc/patroni DATA=/var/lib/postgresql/patroni

usage() {
    cat <<EOF
Usage: scripts/patroni.sh HOST,HOST,HOST ACCESS_FILE CA_FILE SEED_FILE [THIS_HOST]

Writes $DIRECTORY/config.yml for a PostgreSQL that survives the loss of one host. It starts nothing.
Run it as root on each host, with the same files. It needs Debian's patroni, python3-etcd, python3-idna and postgresql.

  HOST,HOST,HOST  the hosts that run Keva and Patroni: at least three, without ports
  ACCESS_FILE     from: keva access add patroni --write service/
  CA_FILE         from: keva ca --secret-file keva.secret; or the CA of your own certificate
  SEED_FILE       from: openssl rand -hex 32; the passwords of Patroni and PostgreSQL are derived from it
  THIS_HOST       this host's name in the list [default: what hostname prints]

To change the hosts, the token or the CA, run it again with the same seed: see keva help patroni.
EOF
}

fail() {
    echo "patroni.sh: $1" >&2
    exit 2
}

# Each purpose has its own password, because the one for Patroni's API crosses the network unencrypted.
password() { printf '%s %s' "$1" "$seed" | sha256sum | cut -c 1-32; }

configuration() {
    cat <<EOF
# Written by Keva's patroni.sh.
scope: postgres
name: '$name'

# All nodes, so that the primary stays while the Keva on its own host restarts.
etcd:
  hosts: '${hosts//,/:8380,}:8380'
  # Keeps these names. Otherwise Patroni replaces them by the nodes' addresses, which your own certificate may lack.
  use_proxies: true
  protocol: https
  cacert: $DIRECTORY/keva-ca.pem
  username: patroni
  password: '$token'

restapi:
  listen: 0.0.0.0:8008
  connect_address: '$name:8008'
  authentication: {username: patroni, password: '$(password api)'}

# Patroni reads this part only when it creates the database. Later, use: patronictl edit-config
bootstrap:
  initdb: [data-checksums, encoding: UTF8]
  dcs:
    # Patroni gives each Keva node a third of retry_timeout. Two thirds must outlast Keva's election of up to 6 seconds.
    # It requires loop_wait + 2 * retry_timeout <= ttl.
    ttl: 25
    loop_wait: 2
    retry_timeout: 11
    # Each host reads all of Patroni's keys in every loop, and without a limit the history grows with each failover.
    max_timelines_history: 100
    # A commit waits for a second host. Without strict, a primary that has lost its standbys would commit alone.
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql: {use_pg_rewind: true}

postgresql:
  listen: '*:5432'
  connect_address: '$name:5432'
  bin_dir: /usr/lib/postgresql/$version/bin
  data_dir: $DATA
  pgpass: $DATA.pgpass
  authentication:
    superuser: {username: postgres, password: '$(password superuser)'}
    replication: {username: replicator, password: '$(password replication)'}
  parameters: {unix_socket_directories: /run/postgresql, password_encryption: scram-sha-256}
  pg_hba:
    - local all postgres peer
    - local all all scram-sha-256
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
EOF
}

if [[ ${1:-} == --help || ${1:-} == -h ]]; then
    usage
    exit
fi
(($# == 4 || $# == 5)) || fail 'expected the hosts and three files; see --help'
hosts=$1 name=${5:-$HOSTNAME}
[[ $hosts =~ ^[[:alnum:]._-]+(,[[:alnum:]._-]+){2,}$ ]] || fail 'list at least three hosts, with commas and without ports'
[[ $name != *,* && ,$hosts, == *,"$name",* ]] || fail "$name is not in the list; give this host's name as the last argument"
((EUID == 0)) || fail "only root can write to $DIRECTORY; use sudo"
for file in "${@:2:3}"; do [[ -f $file ]] || fail "there is no file $file; see --help for how to create it"; done
# curl takes the header in several spellings, and a user may have edited the file.
token=$(sed -n -E '/^\s*#/d; /Authorization:\s*Bearer\s/I{s/.*Bearer\s+([[:alnum:]._~+/=-]*).*/\1/Ip;q}' -- "$2")
[[ -n $token ]] || fail "$2 has no token; create it with: keva access add patroni --write service/"
grep -q 'BEGIN CERTIFICATE' -- "$3" || fail "$3 has no certificate; create it with: keva ca"
seed=$(<"$4")
((${#seed} >= 32)) || fail "$4 has fewer than 32 characters; create it with: openssl rand -hex 32"

# An existing database needs the version that created it.
version=$(cat $DATA/PG_VERSION 2>/dev/null || printf '%s\n' /usr/lib/postgresql/*/bin/initdb | cut -d / -f 5 | sort -V | tail -n 1)
[[ -x /usr/lib/postgresql/$version/bin/initdb && -d $DIRECTORY ]] ||
    fail 'PostgreSQL or Patroni is missing; run: apt install patroni python3-etcd python3-idna postgresql'

install -m 644 -- "$3" $DIRECTORY/keva-ca.pem
configuration | install -b -m 600 -o postgres -g postgres /dev/stdin $DIRECTORY/config.yml
echo "wrote $DIRECTORY/config.yml; start Patroni with: systemctl restart patroni"
