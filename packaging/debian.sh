#!/usr/bin/env bash
# Makes a Debian package of a built program, and prints where it is:
#
#     packaging/debian.sh [PROGRAM] [OUT_FOLDER]
#
# Without PROGRAM it builds one; the package goes into the current folder, unless told otherwise. The same program gives
# the same package; its files are as old as SOURCE_DATE_EPOCH says, else as the commit.
set -euo pipefail
packaging=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
source=$(dirname "$packaging")

program=${1:-}
if [[ -z $program ]]; then program=$(cd "$source" && realpath "$(scripts/program.sh)"); fi
out=${2:-.}
if [[ ! -x $program || -d $program ]]; then
    echo "$program is not an executable file" >&2
    exit 2
fi
program=$(realpath "$program")

# "pogo 1.2.0-rc.1 (COMMIT)"; what comes before a release has a tilde in Debian.
read -r _ version _ < <("$program" --version)
version=${version//-/\~}
architecture=$(dpkg --print-architecture)

if [[ -z ${SOURCE_DATE_EPOCH:-} ]]; then
    SOURCE_DATE_EPOCH=$(git -C "$source" log -1 --format=%ct 2>/dev/null) || SOURCE_DATE_EPOCH=0
fi
export SOURCE_DATE_EPOCH

# A program that is linked statically needs no library.
depends="adduser, ca-certificates"
if ldd "$program" 2>/dev/null | grep -q 'libc\.so'; then
    libc=$(grep -aoE 'GLIBC_2\.[0-9]+' "$program" | sort -uV | tail -n 1)
    depends+=", libc6 (>= ${libc#GLIBC_}), libgcc-s1"
fi

umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root

install -D "$program" "$root/usr/bin/pogo"
install -D -m 644 "$packaging/pogo.service" "$root/usr/lib/systemd/system/pogo.service"
install -D -m 644 "$packaging/pogo.toml" "$root/etc/pogo/pogo.toml"

declare -A completions=(
    [bash]=usr/share/bash-completion/completions/pogo
    [zsh]=usr/share/zsh/vendor-completions/_pogo
    [fish]=usr/share/fish/vendor_completions.d/pogo.fish
)
for shell in "${!completions[@]}"; do
    # Older programs have none.
    if "$program" completions "$shell" >"$work/completions" 2>/dev/null; then
        install -D -m 644 "$work/completions" "$root/${completions[$shell]}"
    fi
done

mkdir -p "$root/usr/share/doc/pogo"
{
    cat "$source/LICENSE"
    for licence in "$source"/LICENSE-{MIT,APACHE}; do
        printf '\n----\n\n'
        cat "$licence"
    done
} >"$root/usr/share/doc/pogo/copyright"

size=$(find "$root" -type f -printf '%s\n' | awk '{ size += int(($1 + 1023) / 1024) } END { print size }')
mkdir "$root/DEBIAN"
echo /etc/pogo/pogo.toml >"$root/DEBIAN/conffiles"
(cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
cat >"$root/DEBIAN/control" <<TEXT
Package: pogo
Version: $version
Architecture: $architecture
Maintainer: Pogo contributors
Installed-Size: $size
Depends: $depends
Section: admin
Priority: optional
Description: distributed supervisor
 Keeps a set of uniquely named children alive across the members of a cluster:
 programs and service monitors. Children restart if they fail, and move when
 members join or leave.
TEXT

cat >"$root/DEBIAN/postinst" <<'TEXT'
#!/bin/sh
set -e
if [ "$1" = configure ]; then
    adduser --system --group --quiet --home /var/lib/pogo --no-create-home pogo
    if [ ! -e /etc/pogo/key ]; then
        pogo keygen --out /etc/pogo/key >/dev/null
        chown pogo /etc/pogo/key
    fi
    # Enabled when it is new; later it stays as the operator left it.
    if deb-systemd-helper --quiet was-enabled pogo.service; then
        deb-systemd-helper enable pogo.service >/dev/null || true
    else
        deb-systemd-helper update-state pogo.service >/dev/null || true
    fi
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload || true
        deb-systemd-invoke restart pogo.service || true
    fi
fi
TEXT
cat >"$root/DEBIAN/prerm" <<'TEXT'
#!/bin/sh
set -e
# An upgrade lets it run until the new program is there.
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    deb-systemd-invoke stop pogo.service || true
fi
TEXT
cat >"$root/DEBIAN/postrm" <<'TEXT'
#!/bin/sh
set -e
if [ "$1" = purge ]; then
    rm -rf /var/lib/pogo /etc/pogo/key
    deb-systemd-helper purge pogo.service >/dev/null || true
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi
TEXT
chmod 755 "$root"/DEBIAN/{postinst,prerm,postrm}

mkdir -p "$out"
package=$out/pogo_${version}_$architecture.deb
find "$root" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +
dpkg-deb --root-owner-group -Zxz --build "$root" "$package" >&2
echo "$package"
