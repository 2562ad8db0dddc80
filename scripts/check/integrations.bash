# shellcheck shell=bash
# The stages that use Keva together with other programs.

# Cases for each operation and kind of test: see scripts/api.sh.
readonly API_EXAMPLES=15

stage packages tier=commit waiting=50 \
    help='the clients for Python and Node.js: one table of cases, and their installation (tests/integrations/packages)' \
    inputs=". except .github $CORE_TESTS tests/process/*.rs"
check_packages() {
    require 'the packages for Python and Node.js' git openssl python-tools javascript-tools
    use_test_program
    "${BUILD_TEST_PROGRAM[@]}" --package=keva --package=keva-case-driver
    KEVA_CASE_DRIVER=$TARGET/sim/examples/case_driver tests/integrations/packages/run.sh "$FETCHED/python" "$FETCHED/javascript"
}

stage package-faults tier=night \
    help='the faults of "chaos", with Python, Node.js and keva lock as clients; needs root (tests/integrations/packages/faults)' \
    inputs="$FOR_SYSTEMS tests/integrations/packages except *.md"
check_package-faults() {
    require 'the packages under faults' network-namespace python3 node
    use_test_program
    python3 -B tests/integrations/packages/faults/run.py --planted
    python3 -B tests/integrations/packages/faults/run.py
}

stage web-servers tier=night \
    help='the examples of "keva help client-recipes" in gunicorn, uvicorn and Express (tests/integrations/packages)' \
    inputs="$FOR_SYSTEMS tests/integrations/packages tests/javascript tests/requirements.txt except *README.md"
check_web-servers() {
    require 'the packages in web servers' git python-tools javascript-tools web-frameworks
    use_test_program
    # Not local, because the trap runs after this function.
    scratch=$(mktemp -d)
    trap 'rm -rf -- "$scratch"' EXIT
    "$FETCHED/python/bin/python" -B tests/integrations/packages/web_servers.py "$scratch" "$FETCHED/javascript" "$FETCHED/web"
}

stage libraries tier=night \
    help='the packages under nock, msw, eventlet, gevent, Mocket and python-daemon (tests/integrations/packages/libraries)' \
    inputs="$FOR_SYSTEMS tests/integrations/packages except *.md"
check_libraries() {
    require 'the packages under libraries that replace sockets' openssl python3 node npm socket-libraries
    use_test_program
    python3 -B tests/integrations/packages/under_libraries.py "$FETCHED/libraries"
}

stage api tier=commit waiting=60 \
    help='/v1/openapi.json: generated requests, and a generated client (api.sh)' \
    inputs=". except .github $RUST_TESTS $KEY_COMMANDS *README.md src/tools/deliver"
check_api() {
    use_test_program
    skip_on_code_3 'Schemathesis or the client generator cannot be installed: answers were NOT compared with the OpenAPI document' \
        scripts/api.sh --examples "$API_EXAMPLES"
}

stage browser tier=commit waiting=70 \
    help='the console in Chromium, and axe-core' \
    inputs=". except .github $CORE_TESTS *README.md"
check_browser() {
    require 'the console in a browser' chromium certutil ip javascript-tools
    default_to_test_program
    KEVA_AXE=$FETCHED/javascript/node_modules/axe-core/axe.min.js cargo_test --test process browser -- --ignored
}

stage firefox tier=night \
    help='the views of the console in Firefox' \
    inputs=". except .github $CORE_TESTS *README.md"
check_firefox() {
    require 'the console in Firefox' firefox-esr ip javascript-tools
    default_to_test_program
    KEVA_BROWSER=firefox KEVA_AXE=$FETCHED/javascript/node_modules/axe-core/axe.min.js \
        cargo_test --test process node::browser:: -- --ignored
}

stage alerts tier=commit waiting=90 \
    help='the rules for Prometheus, while nodes are killed' \
    inputs=". except .github $CORE_TESTS $KEY_COMMANDS *.md src/tools/deliver"
check_alerts() {
    require 'the rules for Prometheus' promtool
    cargo_test --test process alerts -- --ignored
}

stage doors tier=commit waiting=30 \
    help='Terraform, OpenTofu, Prometheus, Caddy, nginx, HAProxy, Traefik, dnsmasq, certbot, Ansible, age and restic,
          set up as the help says (tests/integrations/doors)' \
    inputs=". except .github $RUST_TESTS"
check_doors() {
    local row script code=0
    use_test_program
    # A script in tests/integrations/doors, and the programs that it needs.
    for row in 'terraform.sh terraform:terraform' 'terraform.sh tofu:tofu' prometheus.sh:prometheus caddy.sh:caddy \
        'upstreams.sh:nginx haproxy python3' 'dnsmasq.sh:dnsmasq busybox' 'certbot.sh:certbot pebble openssl' \
        'traefik.sh:traefik busybox' ansible.sh:ansible-playbook 'backups.sh:age age-keygen restic' \
        'proxies.sh:network-namespace nginx haproxy nft openssl' monitor.sh:dash; do
        script=tests/integrations/doors/${row%:*}
        # shellcheck disable=SC2086 # words
        if can_check "$script" ${row#*:} && ! $script; then
            echo "$script" >>"$STAGE_RESULTS/failed"
            code=1
        fi
    done
    return "$code"
}

stage manifests tier=night \
    help='the Compose files under Docker, and kubernetes.yml under a kubelet, with the commands of
          "keva help containers"; needs root (tests/system/manifests)' \
    inputs="$FOR_SYSTEMS $PACKAGING tests/system/manifests tests/system/hosts/lib.bash except *README.md"
check_manifests() {
    local subject='the files for Kubernetes and Compose' reason
    require "$subject" network-namespace
    if ! reason=$(tests/system/manifests/can_run.sh); then skip_stage "$subject were NOT tried: $reason" container-host; fi
    require "$subject" container-engines iptables musl-gcc openssl objdump docker-compose kubelet etcd coredns
    PATH=$FETCHED/engines/usr/bin:$FETCHED/engines/usr/sbin:$PATH
    default_to_test_program
    with_release try_engines
}

# try_engines COMMIT PROGRAM: the first rolling update starts from that release.
try_engines() {
    local images=$TARGET/package/engines
    rm -rf -- "$images"
    # The caller tests the result, so bash would go on after a failure.
    scripts/package.sh --program "$KEVA_BIN" --out "$images" &&
        scripts/package.sh --program "$1" --out "$images/older" &&
        git show "$RELEASE:scripts/package/kubernetes.yml" >"$images/older/kubernetes.yml" &&
        IMAGES=$images tests/system/manifests/run.sh
}

stage patroni tier=night settings='package_versions patroni python3-etcd postgresql-*' \
    help='PostgreSQL under Patroni loses no row while hosts are killed; needs root (tests/integrations/doors)' \
    inputs="$FOR_SYSTEMS scripts/patroni.sh tests/integrations/doors tests/system/hosts except *README.md"
check_patroni() {
    # Its packages are not installed here, because that would start a database server.
    local packages=(patroni python3-etcd python3-idna postgresql-15)
    if ! dpkg -s "${packages[@]}" >/dev/null 2>&1; then
        skip_stage "Patroni was NOT tried; install it: $(install_command "${packages[@]}")"
    fi
    require Patroni network-namespace kill openssl
    use_test_program
    tests/integrations/doors/patroni.sh
}
