#!/usr/bin/env bash
# Makes a Debian package, and an image for containers: see --help.
set -euo pipefail
shopt -s inherit_errexit
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

# The version of Debian 11, on which many a Raspberry Pi still runs.
readonly OLDEST_GLIBC=2.31

usage() {
    cat <<'TEXT'
Usage: scripts/package.sh [OPTIONS]

Makes a Debian package with the program, its manual, completions for bash, zsh and fish, and units for systemd. It
installs no configuration, and starts nothing. Also makes an image for containers, with the program and its libraries.
Prints where both are. The same commit gives the same bytes, with the same compiler; a later one gives a newer package.

Options:
  --all                a whole release, in one directory with SHA256SUMS: package, image and program for each
                       architecture that --static knows, the program for macOS, the packages for Python and Node.js,
                       the source, and example configurations. All changes must be committed. At its end, it
                       lists the files that it could not build
  --strict             with --all: fail if something cannot be built
  --program FILE       the program to put in [default: built now, for this machine]
  --static             build one that needs no library of the system, for --architecture amd64, arm64 or armhf. As
                       root on Debian, with debootstrap. The first time it fetches a compiler, of 2 GB, into
                       target/package/compiler; the program takes some minutes. armhf is ARMv7: a Raspberry Pi 1, Zero
                       or Zero W cannot run it. Such a program finds hosts by /etc/hosts and DNS, not as pi2.local
  --architecture NAME  the target architecture, by its Debian name [default: this one]. Without --static, a build for
                       another one needs "rustup target add", but no root, and makes no image. Its package runs on
                       Debian 11 or later. The first time it fetches Zig from PyPI, with python3. The program is also
                       built for this machine, to print the manual. armhf is tested only with --static
  --no-package         only build the program, and print where it is
  --with-names         keep the names of the functions in the program, for scripts/backtrace.sh
  --out DIRECTORY      where the files go [default: target/package; with --all, a new one in there]
  -h, --help           print this
TEXT
}

usage_error() {
    printf 'package.sh: %s; see scripts/package.sh --help\n' "$1" >&2
    exit 2
}

program='' architecture='' out='' strip=symbols is_static=false is_release=false is_strict=false is_packaged=true
while (($# > 0)); do
    case $1 in
    -h | --help)
        usage
        exit
        ;;
    --all) is_release=true ;;
    --strict) is_strict=true ;;
    --static) is_static=true ;;
    --with-names) strip=none ;;
    --no-package) is_packaged=false ;;
    --program | --architecture | --out)
        (($# > 1)) || usage_error "$1 takes a value"
        case $1 in
        --program)
            [[ -f $2 ]] || usage_error "there is no file $2"
            program=$(realpath -- "$2")
            ;;
        --architecture) architecture=$2 ;;
        --out) out=$(realpath -m -- "$2") ;;
        esac
        shift
        ;;
    *) usage_error "there is no option $1" ;;
    esac
    shift
done
if $is_release && ! $is_packaged; then usage_error '--all makes packages, so it does not go with --no-package'; fi

# No distribution or registry has Rust's standard library for musl, so it is built too, with a compiler and source of
# the same version from Debian testing, which may be older than Cargo.toml's rust-version.
# Zig provides the linker, the C compiler and musl.
make_compiler() {
    local root=$1 requirements
    mapfile -t requirements < <(grep -v '^#' scripts/package/zig.txt)
    [[ $EUID == 0 ]] || usage_error '--static needs root'
    need debootstrap
    rm -rf -- "$root.new"
    debootstrap --variant=minbase --include=ca-certificates,cargo,gcc,libc6-dev,python3-pip,rust-src,rustc testing "$root.new"
    # Behind a proxy, the chroot needs this host's certificate authorities.
    cp -L /etc/ssl/certs/ca-certificates.crt "$root.new/etc/ssl/certs/"
    cp -L /etc/resolv.conf "$root.new/etc/"
    chroot "$root.new" pip install --target /opt/zig --no-deps "${requirements[@]}"
    mkdir "$root.new/keva"
    mv -- "$root.new" "$root"
}

# Builds the program for an architecture and prints its path. The paths inside it are the same on all machines.
build_static() {
    local compiler=$target/package/compiler triple
    case $1 in
    amd64) triple=x86_64-unknown-linux-musl ;;
    arm64) triple=aarch64-unknown-linux-musl ;;
    armhf) triple=armv7-unknown-linux-musleabihf ;;
    *) usage_error "--static knows amd64, arm64 and armhf, not $1" ;;
    esac
    [[ -d $compiler ]] || make_compiler "$compiler" >&2
    # rustc names the directory of a prebuilt standard library, and the linker warns if it is missing.
    mkdir -p -- "$compiler/usr/lib/rustlib/$triple/lib"
    # The mounts end with the command. The two settings for musl 1.2 give armhf 64 bits of time: see src/common/os/linux/clock.rs.
    # The standard library has an older crate libc, which knows only the variable.
    # shellcheck disable=SC2016
    unshare --mount sh -ec '
        mount --bind . "$1/keva"
        mount --bind /dev "$1/dev"
        mount -t proc proc "$1/proc"
        exec chroot "$1" env --chdir=/keva HOME=/root PATH=/opt/zig/bin:/usr/bin:/bin CARGO_HOME=/root/.cargo \
            CARGO_TARGET_DIR=/build CARGO_ZIGBUILD_ZIG_PATH=/opt/zig/ziglang/zig RUSTC_BOOTSTRAP=1 KEVA_VERSION="$3" \
            RUST_LIBC_UNSTABLE_MUSL_V1_2_3=1 \
            RUSTFLAGS="-C link-self-contained=no -C target-feature=+crt-static -C strip=$4 --cfg libc_unstable_musl_v1_2" \
            cargo-zigbuild zigbuild --release --locked --ignore-rust-version --bin keva --target "$2" -Zbuild-std=std,panic_abort
    ' - "$compiler" "$triple" "$version" "$strip" >&2
    printf '%s\n' "$compiler/build/$triple/release/keva"
}

# build_with COMMAND...: runs a command like `cargo build`. The result does not depend on the user or the directory.
build_with() {
    local cargo=${CARGO_HOME:-$HOME/.cargo}
    CARGO_ENCODED_RUSTFLAGS="--remap-path-prefix=$cargo=/cargo"$'\x1f'"--remap-path-prefix=$PWD=/keva"$'\x1f'"-Cstrip=$strip" \
        KEVA_VERSION=$version "$@" --release --locked --bin keva --target-dir "$target/package/build" >&2
}

# Builds the program for this machine and prints its path.
build_here() {
    need cc certificates rust >&2
    echo 'package.sh: building the program for this machine' >&2
    build_with cargo build
    printf '%s\n' "$target/package/build/release/keva"
}

# Builds the program for another architecture and prints its path. Zig provides the linker, the C compiler, and the
# list of glibc's symbols.
build_foreign() {
    local zig=$target/package/zig triple
    case $1 in
    amd64) triple=x86_64-unknown-linux-gnu ;;
    arm64) triple=aarch64-unknown-linux-gnu ;;
    armhf) triple=armv7-unknown-linux-gnueabihf ;;
    *) usage_error "cannot build for $1: use arm64 (a Raspberry Pi with 64 bits), armhf or amd64" ;;
    esac
    need cc certificates rust >&2
    if [[ ! -d $(rustc --print target-libdir --target "$triple") ]]; then
        printf 'package.sh: Rust has no standard library for %s. Run this, and start again:\n' "$1" >&2
        printf '  rustup target add %s\n' "$triple" >&2
        exit 2
    fi

    install_python_tools scripts/package/zig.txt "$zig" >&2
    CARGO_ZIGBUILD_PYTHON_PATH=$zig/bin/python build_with "$zig/bin/cargo-zigbuild" zigbuild --target "$triple.$OLDEST_GLIBC"
    printf '%s\n' "$target/package/build/$triple/release/keva"
}

# The same files, in the same order, give the same bytes.
pack() {
    tar --sort=name --format=gnu --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "$@"
}

# The format of `docker save`: one layer with the program, and a data directory whose owner a volume inherits.
make_image() {
    local image=$1 processor=$architecture shared
    [[ $architecture != armhf ]] || processor=arm
    mkdir -p "$image/data"
    install -m 0755 "$program" "$image/keva"
    pack -C "$image" -cf "$image/layer.tar" keva
    # A static program has no shared libraries.
    mapfile -t shared < <(ldd "$program" 2>/dev/null | sed -n 's:.*[[:space:]]/\([^ ]*\) .*:\1:p')
    if ((${#shared[@]} == 0)) && [[ -n $libraries ]]; then
        printf 'package.sh: the package is ready; an image for containers on %s would need --static\n' "$architecture" >&2
        return
    fi
    ((${#shared[@]} == 0)) || pack -C / --dereference -rf "$image/layer.tar" "${shared[@]}"
    pack -C "$image" --owner=65532 --group=65532 -rf "$image/layer.tar" data
    cat >"$image/config.json" <<TEXT
{"architecture": "$processor", "os": "linux", "created": "$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)",
 "config": {"Entrypoint": ["/keva"], "User": "65532:65532", "Env": ["KEVA_WORKING_DIRECTORY=/data"], "Volumes": {"/data": {}}},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum "$image/layer.tar" | cut -d ' ' -f 1)"]}}
TEXT
    printf '[{"Config": "config.json", "RepoTags": ["keva:%s"], "Layers": ["layer.tar"]}]' "$release" >"$image/manifest.json"
    pack -C "$image" -cf "$2" manifest.json config.json layer.tar
    printf '%s\n' "$2"
}

# Prints README for a copy without the repository. A link into the manual becomes the command that shows the page, and a link to
# another file becomes its path.
# shellcheck disable=SC2016 # Markdown
readme_without_links() {
    sed -E '/^\[!\[/,+1d
        s|\[([^]]*)\]\(src/help/README\.md\)|\1|g
        s|\[([^]]*)\]\(src/help/([a-z-]+)\.md[^)]*\)|\1 (`keva help \2`)|g
        s|\[`([^]]*)`\]\(\1\)|`\1`|g
        s|\[([^]]*)\]\(([^):]*)\)|\1 (`\2` in the source)|g' README.md
}

make_package() {
    local root=$1 native=$program documents=$1/usr/share/doc/keva page
    install -D -m 0755 "$program" "$root/usr/bin/keva"
    install -m 0755 scripts/package/keva-scsi "$root/usr/bin"
    install -D -m 0644 -t "$root/usr/lib/systemd/system" scripts/package/{keva,keva-scsi@}.service
    install -D -m 0644 LICENSE "$documents/copyright"
    install -D -m 0644 -t "$documents/examples" keva.toml scripts/package/{alerts.yml,dashboard.json}
    install -m 0755 -t "$documents/examples" scripts/patroni.sh scripts/package/reload-nginx
    readme_without_links | install -m 0644 /dev/stdin "$documents/README.md"
    install -d "$root/etc/keva" "$root/DEBIAN" "$root/usr/share/man/man1" "$root/usr/share/zsh/vendor-completions" \
        "$root/usr/share/bash-completion/completions" "$root/usr/share/fish/vendor_completions.d"

    # The program prints its own manual. For a foreign architecture, a native build does that.
    if ! "$program" --version >/dev/null 2>&1; then
        if $is_static; then native=$(build_static "$(dpkg --print-architecture)"); else native=$(build_here); fi
    fi
    # The scripts must match the installed program, so each shell asks for its own.
    echo 'source <(keva completions bash)' >"$root/usr/share/bash-completion/completions/keva"
    echo 'keva completions fish | source' >"$root/usr/share/fish/vendor_completions.d/keva.fish"
    printf '%s\n' '#compdef keva' 'source <(keva completions zsh)' '_keva "$@"' >"$root/usr/share/zsh/vendor-completions/_keva"
    "$native" manual | gzip -9n >"$root/usr/share/man/man1/keva.1.gz"
    for page in $("$native" manual | tr -d '\134' | sed -n 's/^keva-\(.*\)(1)$/\1/p'); do
        "$native" manual "$page" | gzip -9n >"$root/usr/share/man/man1/keva-$page.1.gz"
    done

    cat >"$root/DEBIAN/control" <<TEXT
Package: keva
Version: $version
Architecture: $architecture
Maintainer: The Keva developers <keva@localhost>
Installed-Size: $(find "$root/usr" -type f -printf '%s\n' | awk '{ kib += int(($1 + 1023) / 1024) } END { print kib }')
Depends: ${libraries}passwd
Suggests: sg3-utils
Section: database
Priority: optional
Description: replicated, linearizable key-value store, driven with curl
 Three small hosts, one small program each, and a shell script has locks,
 configuration and coordination that survive a dead host.
TEXT
    cat >"$root/DEBIAN/postinst" <<'TEXT'
#!/bin/sh
set -e
if [ "$1" = configure ]; then
    id keva >/dev/null 2>&1 || useradd --system --home-dir /var/lib/keva --shell /usr/sbin/nologin keva
    # For keva.toml and the secret, which other users must not read. What the administrator has chosen stays.
    if [ -z "$2" ] && [ "$(stat -L -c %u:%g /etc/keva)" = 0:0 ] && ! dpkg-statoverride --list /etc/keva >/dev/null; then
        chown keva: /etc/keva
        chmod 0750 /etc/keva
    fi
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    # After an upgrade; a node that does not run stays as it is.
    [ "$1" != configure ] || [ -z "$2" ] || deb-systemd-invoke try-restart keva.service || true
fi
TEXT
    cat >"$root/DEBIAN/prerm" <<'TEXT'
#!/bin/sh
set -e
# The data stay in /var/lib/keva.
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl disable --now keva.service || true
fi
TEXT
    chmod 0755 "$root/DEBIAN/postinst" "$root/DEBIAN/prerm"
    # The default compression differs between versions of dpkg-deb.
    dpkg-deb --root-owner-group -Zxz --build "$root" "$2" >/dev/null
    printf '%s\n' "$2"
}

# pack_clients DIRECTORY
pack_clients() {
    get npm &&
        python3 -m venv -- "$root/python" &&
        "$root/python/bin/pip" wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$1" src/packages/python &&
        npm pack --loglevel error --pack-destination "$1" ./src/packages/node
}

# Builds a whole release. Each package is built by a separate command, so that one failure does not stop the rest.
make_release() {
    local directory=$1 own macos built=() missing=()
    own=$(dpkg --print-architecture)
    mkdir "$directory"
    for architecture in amd64 arm64 armhf; do
        if scripts/package.sh --static --architecture "$architecture" --out "$directory" >&2; then
            built+=("$architecture")
        else
            missing+=("static program, package and image for $architecture")
        fi
    done
    if [[ " ${built[*]} " != *" $own "* ]]; then
        scripts/package.sh --out "$directory" >&2
        built+=("$own")
    fi
    for architecture in "${built[@]}"; do
        dpkg-deb --fsys-tarfile "$directory/keva_${release}_$architecture.deb" |
            tar -xO ./usr/bin/keva >"$directory/keva_${release}_$architecture"
        chmod 0755 "$directory/keva_${release}_$architecture"
    done
    if macos=$(KEVA_VERSION=$version scripts/macos.sh); then
        install -m 0755 "$macos" "$directory/keva_${release}_macos_arm64"
    else
        missing+=("program for macOS")
    fi
    if ! pack_clients "$directory" >&2; then missing+=("packages for Python and Node.js"); fi
    git --git-dir=.git archive --prefix="keva-$release/" HEAD | gzip -9n >"$directory/keva_${release}_source.tar.gz"
    readme_without_links | install -m 0644 /dev/stdin "$directory/README.md"
    install -m 0644 -t "$directory" LICENSE keva.toml scripts/package/{alerts.yml,compose.{secret.yml,toml,yml},dashboard.json,keva.service,keva-scsi{,@.service},kubernetes.yml}
    (cd -- "$directory" && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .)
    mkdir -p "$out"
    cp -- "$directory"/* "$out"
    printf '%s\n' "$out"
    if ((${#missing[@]} > 0)); then
        printf 'package.sh: NOT in the release, see the errors above: %s\n' "${missing[@]}" >&2
        if $is_strict; then exit 1; fi
    fi
}

umask 022
cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
target=$CARGO_TARGET_DIR
need dpkg-deb objdump
# If the program runs on this machine, ask it for its version.
version=$("${program:-false}" --version 2>/dev/null | sed 's/^keva //') || version=$(src/version.sh)
release=${version%%+*}
# Debug builds and programs of release 0.1.0 have no time in their version.
dated_version=$version
[[ $version == *+????????.??????* ]] || dated_version=$(src/version.sh)
SOURCE_DATE_EPOCH=$(date -u -d "$(sed -E 's/.*\+(.{4})(..)(..)\.(..)(..)(..).*/\1-\2-\3 \4:\5:\6/' <<<"$dated_version")" +%s)
export SOURCE_DATE_EPOCH
root=$(mktemp -d)
trap 'rm -rf -- "$root"' EXIT
chmod 0755 "$root"
if $is_release; then
    [[ -e .git && $version =~ \.[0-9a-f]{7}$ ]] || usage_error '--all makes a release of a commit: run it in a clone, and commit first'
    out=${out:-$target/package/$version}
    make_release "$root/release"
    exit
fi
out=${out:-$target/package}
architecture=${architecture:-$(dpkg --print-architecture)}
if [[ -z $program ]] && $is_static; then
    program=$(build_static "$architecture")
elif [[ -z $program && $architecture != "$(dpkg --print-architecture)" ]]; then
    program=$(build_foreign "$architecture")
elif [[ -z $program ]]; then
    program=$(build_here)
fi
if ! $is_packaged; then
    printf '%s\n' "$program"
    exit
fi
# A static program needs nothing.
libraries=
if glibc=$(objdump -T "$program" 2>/dev/null | grep -o 'GLIBC_[0-9.]*' | sort -Vu | tail -n 1) && [[ -n $glibc ]]; then
    libraries="libc6 (>= ${glibc#GLIBC_}), libgcc-s1, "
fi
mkdir -p "$out"
make_package "$root/package" "$out/keva_${release}_$architecture.deb"
make_image "$root/image" "$out/keva_${release}_$architecture.tar"
