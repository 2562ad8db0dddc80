# shellcheck shell=bash
# The cases under Docker: both Compose files, and Keva in the image of an application.

start_docker() {
    make_machine
    mkdir -p .docker/cli-plugins /etc/docker
    ln -s -- "$(type -P docker-compose)" .docker/cli-plugins
    echo '{}' >/etc/docker/daemon.json
    start_daemon dockerd --data-root /run/docker-data
    wait_until docker info
}

# Loads Keva's image, with the first of the page's commands.
load_image() { run_excerpt container "2,\$d; s/podman/docker/; s/amd64/$(dpkg --print-architecture)/"; }

# has_health HEALTH COUNT
has_health() { (($(docker ps --quiet --filter "health=$1" | wc -l) == $2)); }

case_compose() {
    local compose=(docker compose -f scripts/package/compose.yml)
    start_docker
    load_image
    run_excerpt three-containers 's/podman-compose/docker compose/'
    wait_until has_health healthy 3
    keva put greeting hello
    prints hello keva get greeting --endpoint localhost:8381
    prints hello "${compose[@]}" exec -T host1 /keva get greeting --endpoint host3:8380

    # The data stay in the volumes.
    "${compose[@]}" down
    "${compose[@]}" up -d --wait
    prints hello keva get greeting --endpoint localhost:8382

    "${compose[@]}" stop host2 host3
    wait_until has_health unhealthy 1
}

start_nodes_with_secret() {
    start_docker
    load_image
    mkdir nodes
    cd nodes || return
    cp ../scripts/package/compose.secret.yml .
    run_excerpt secret-containers 's/sudo //'
}

case_compose_with_a_secret() {
    start_nodes_with_secret
    wait_until has_health healthy 3
    keva put greeting hello --access-file root.access --endpoint localhost:8381
    prints hello curl -fsS -K root.access https://localhost:8382/v1/storage/key/greeting
    prints 401 curl -ksS -o /dev/null -w '%{http_code}' https://localhost:8382/v1/storage/key/greeting

    docker compose -f compose.secret.yml stop host2 host3
    wait_until has_health unhealthy 1
}

# run_application BASE DOCKERFILE_LINES COMMAND...: builds an image, and runs the command in it under `keva env`. The client
# must resolve the name of a node, which needs more of the C library than a start does.
run_application() {
    printf 'FROM %s\n%s\n' "$1" "$2" | docker build --quiet --tag application - >&2 || return
    docker run --rm --network nodes_default --volume "$PWD/root.access:/root.access:ro" application \
        keva env app/ --access-file /root.access --endpoint host2 -- "${@:3}"
}

case_application_images() {
    local program libraries
    program=$(excerpt copy-program)
    libraries=$(excerpt copy-libraries)
    start_nodes_with_secret
    keva put app/COLOR green --access-file root.access --endpoint localhost:8380
    glibc_image | docker load
    musl_image | docker load

    prints green run_application glibc:1 "$program" printenv COLOR
    prints green run_application musl:1 "$program"$'\n'"$libraries" color
    fails run_application musl:1 "$program" color
}
