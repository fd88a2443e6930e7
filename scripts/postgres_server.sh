# shellcheck shell=bash disable=SC2034
# Sourced by the benchmarks. Starts PostgreSQL on loopback with its default durability, so that it syncs to the disk of
# TMPDIR. The server and all other background jobs end with the script.

port=${POGO_BENCH_PORT:-19432}

if ! command -v postgres >/dev/null; then
    for bin in /usr/lib/postgresql/*/bin; do PATH=$bin:$PATH; done
fi
# PostgreSQL refuses to run as root.
unprivileged=()
if [[ $(id -u) -eq 0 ]]; then unprivileged=(unshare --map-user=65534 --map-group=65534); fi
directory=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; wait; rm -rf "$directory"' EXIT

"${unprivileged[@]}" initdb -D "$directory/postgres" -U bench -A trust -E UTF8 --no-locale >/dev/null
"${unprivileged[@]}" postgres -D "$directory/postgres" -h 127.0.0.1 -p "$port" -k "$directory" -N 200 2>"$directory/postgres.log" &
postmaster=$!
postgres_url="postgres://bench@127.0.0.1:$port/postgres?new=yes&lossless=yes"

sql() {
    psql -XAt -h "$directory" -p "$port" -U bench -c "$1" postgres
}

# Waits until the query $1 returns true, while the processes $2... run.
wait_for() {
    local process
    until [[ $(sql "$1" 2>/dev/null) == t ]]; do
        sleep 1
        for process in "${@:2}"; do kill -0 "$process" || { tail "$directory"/*.log >&2 && exit 1; }; done
    done
}
