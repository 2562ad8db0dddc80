# shellcheck shell=bash
# Makes small images from the programs of this machine, so that no registry is needed.

# copy_with_libraries PROGRAM ROOT: the program becomes ROOT/bin/NAME.
copy_with_libraries() {
    local program library
    program=$(type -P "$1")
    install -D -- "$program" "$2/bin/$1"
    for library in $(ldd "$program" | grep -o '/[^ ]*'); do install -D -- "$library" "$2$library"; done
}

# pack_image ROOT TAG COMMAND: prints an archive for `docker load` or `ctr images import`. COMMAND is an array in JSON.
pack_image() {
    local parts digest
    parts=$(mktemp -d)
    tar -c -C "$1" -f "$parts/layer.tar" .
    digest=$(sha256sum <"$parts/layer.tar")
    cat >"$parts/config.json" <<TEXT
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Cmd": $3},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:${digest%% *}"]}}
TEXT
    echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$2\"], \"Layers\": [\"layer.tar\"]}]" >"$parts/manifest.json"
    tar -c -C "$parts" manifest.json config.json layer.tar
}

# The process that holds the namespaces of a pod.
pause_image() {
    copy_with_libraries sleep pause
    pack_image pause localhost/pause:1 '["/bin/sleep", "infinity"]'
}

# An application that prints the variable COLOR. Like every Debian, its image has glibc and libgcc.
glibc_image() {
    copy_with_libraries printenv glibc
    copy_with_libraries apt-get glibc
    pack_image glibc glibc:1 '["/bin/printenv", "COLOR"]'
}

# The same application with musl as its only library.
musl_image() {
    mkdir -p musl/{bin,lib}
    cp --dereference /lib/ld-musl-*.so.1 musl/lib
    musl-gcc -x c -o musl/bin/color - <<'TEXT'
#include <stdio.h>
#include <stdlib.h>
int main(void) { return puts(getenv("COLOR")) < 0; }
TEXT
    pack_image musl musl:1 '["/bin/color"]'
}
