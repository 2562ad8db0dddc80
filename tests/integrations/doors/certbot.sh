#!/usr/bin/env bash
# certbot's hook brings a certificate and its renewal to two hosts, as src/help/integrations.md says.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

# The certificates come from pebble, an ACME server for tests. It accepts each name without a check, so it asks no other host.
start_pebble() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
        -addext "subjectAltName=IP:$NETWORK.9" -keyout pebble.key -out pebble.pem 2>>commands.log
    printf '{"pebble": {"listenAddress": "%s:14000", "certificate": "pebble.pem", "privateKey": "pebble.key"}}' \
        "$NETWORK.9" >pebble.json
    PEBBLE_VA_ALWAYS_VALID=1 PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=100 \
        pebble -config pebble.json >pebble.log 2>&1 &
    wait_until curl -sSf --max-time 5 --cacert pebble.pem "https://$NETWORK.9:14000/dir"
}

# Each call goes to pebble, and keeps its files in this directory.
certbot() {
    REQUESTS_CA_BUNDLE=$SCRATCH/pebble.pem command certbot "$@" --server "https://$NETWORK.9:14000/dir" \
        --config-dir letsencrypt --work-dir work --logs-dir logs --non-interactive --agree-tos --register-unsafely-without-email
}

# Whether both hosts have reloaded with the files that certbot has now.
is_deployed() {
    local host
    for host in web1 web2; do cat "$LIVE"/{fullchain,privkey}.pem | cmp - "$host/loaded" || return; done
}

readonly LIVE=letsencrypt/live/example.org
install_keva
printf '#!/bin/sh\n! rm refuses 2>/dev/null && cat example.org/fullchain.pem example.org/privkey.pem >loaded\n' >bin/nginx
chmod +x bin/nginx
mkdir html web1 web2
start_cluster
start_pebble
add_token certbot --write tls/
add_token web --read tls/

run_excerpt certbot-hook "s,/var/www/|/etc/keva/,$SCRATCH/,g" >>certbot.log 2>&1
pull=$(excerpt certbot-pull | sed 's|/etc/ssl/||')
for host in web1 web2; do
    KEVA_ACCESS_FILE=$SCRATCH/web.access env -C "$host" sh -c "umask 022; exec $pull" >"$host.log" 2>&1 &
done
wait_until is_deployed
[[ $(stat -c %a web{1,2}/example.org/privkey.pem | xargs) == '600 600' ]]

# At the second renewal, the first reload on one host fails.
for renewal in 1 2; do
    cp web1/loaded earlier
    if ((renewal == 2)); then touch web2/refuses; fi
    certbot renew --force-renewal --no-random-sleep-on-renew >>certbot.log 2>&1
    wait_until is_deployed
    fails cmp earlier web1/loaded
done
[[ ! -e web2/refuses ]]

# What --follow-links is for.
fails keva push "$LIVE" tls/other/ --access-file certbot.access
grep -q -e --follow-links failed.log

# The key is private without --mode too.
(umask 022 && keva pull tls/example.org/ open --access-file web.access >>commands.log 2>&1)
[[ $(stat -c %a open/privkey.pem) == 600 ]]
echo 'certbot: a certificate and its renewals reach both hosts, with a private key that stays private'
