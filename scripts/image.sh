#!/usr/bin/env bash
# Builds the container image: the program `pogo` and this system's CA certificates. Prints the image's tag.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if [[ $(uname -s) != Linux ]]; then
    echo "the image holds a program for Linux, and this script builds it on Linux only" >&2
    exit 2
fi

tag=pogo:local
for certificates in "${SSL_CERT_FILE:-}" /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt ''; do
    if [[ -f $certificates ]]; then break; fi
done
if [[ -z $certificates ]]; then
    echo "no CA certificates found: install ca-certificates, or set SSL_CERT_FILE" >&2
    exit 2
fi
# POGO_PROGRAM names a program that is already built.
program=${POGO_PROGRAM:-$(scripts/program.sh)}

umask 022
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
install -D "$program" "$context/files/pogo"
install -D -m 644 "$certificates" "$context/files/etc/ssl/certs/ca-certificates.crt"
# The release program is static. A development build also needs its shared libraries.
while IFS= read -r library; do
    install -D "$library" "$context/files$library"
done < <(ldd "$program" 2>/dev/null | grep -oE '/[^ ]+')
mkdir "$context/state"
cp docker/Dockerfile "$context"

# The image says what it was built from; one that is up to date is left alone.
content=$(find "$context" -type f -print0 | sort -z | xargs -0 cat | sha256sum | cut -d ' ' -f 1)
present=$(docker image inspect --format '{{index .Config.Labels "pogo.content"}}' "$tag" 2>/dev/null) || true
if [[ $present != "$content" ]]; then
    docker build --quiet --label "pogo.content=$content" --tag "$tag" "$context" >&2
    # The one that this replaces has no name any more.
    docker image prune --force --filter label=pogo.content >/dev/null
fi
echo "$tag"
