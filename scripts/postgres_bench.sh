#!/usr/bin/env bash
# Benchmarks the PostgreSQL backend beside etcd. Starts both servers on loopback with their default durability, so both
# sync to the disk of TMPDIR. Needs Linux, etcd, PostgreSQL and jq.
#
# usage: scripts/postgres_bench.sh PROGRAM [CHILDREN [TRIALS]]
set -euo pipefail

program=${1:?give the path of a pogo program with the feature full}
children=${2:-10000}
trials=${3:-3}
IDLE_MEMBERS=30
IDLE_SECONDS=10

# shellcheck source=scripts/postgres_server.sh
source "$(dirname "$0")/postgres_server.sh"
etcd_address=127.0.0.1:$((port + 1))
etcd --data-dir "$directory/etcd" --listen-peer-urls "http://127.0.0.1:$((port + 2))" \
    --{listen,advertise}-client-urls="http://$etcd_address" 2>"$directory/etcd.log" &
etcd=$!
declare -A urls=([etcd]="etcd://$etcd_address/bench?new=yes" [postgres]=$postgres_url)

# Prints the median of the result $2 of the scenario $1 on both stores.
compare() {
    jq -nr --arg name "$2" --slurpfile etcd "$directory/$1.etcd" --slurpfile postgres "$directory/$1.postgres" '
        def median: map(.[$name]) | sort | .[length / 2 | floor];
        ($etcd | median) as $e | ($postgres | median) as $p
        | "\($name): etcd \($e), PostgreSQL \($p), ratio \($p / $e * 100 | round / 100)"'
}

# Prints the CPU time of all server processes in clock ticks.
server_ticks() {
    local process
    for process in "$postmaster" $(<"/proc/$postmaster/task/$postmaster/children"); do
        cat "/proc/$process/stat" 2>/dev/null || true
    done | awk '{ ticks += $14 + $15 + $16 + $17 } END { print ticks }'
}

wait_for 'SELECT true' "$postmaster" "$etcd"
for ((trial = 0; trial < trials; trial++)); do
    for store in etcd postgres; do
        bench=("$program" bench --json --trials 1 --backend "${urls[$store]}")
        "${bench[@]}" --scenario start --children "$children" >>"$directory/start.$store"
        "${bench[@]}" --scenario entities --children $((children / 10)) >>"$directory/entities.$store"
    done
done
compare start all_running_ms
for result in entity_writes_per_s entity_reads_per_s checkpoints_per_s; do compare entities "$result"; done

# The vacuum of the earlier trials must not count as idle load.
sql 'SET client_min_messages = warning; DROP SCHEMA pogo CASCADE' >/dev/null
"$program" bench --json --trials 1 --backend "${urls[postgres]}&schema=idle" --scenario idle --nodes "$IDLE_MEMBERS" \
    --children 0 --for $((IDLE_SECONDS * 6))s >"$directory/idle" &
idle=$!
wait_for "SELECT count(*) = $IDLE_MEMBERS FROM idle.leases WHERE renewals > 1" "$idle"
position=$(sql 'SELECT pg_current_wal_lsn()')
ticks=$(server_ticks)
sleep "$IDLE_SECONDS"
echo "$IDLE_MEMBERS idle members: the server uses $((($(server_ticks) - ticks) * 100 / $(getconf CLK_TCK) / IDLE_SECONDS)) % of a core," \
    "$(sql "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pogo'") connections and" \
    "$(sql "SELECT round((pg_current_wal_lsn() - '$position') / $IDLE_SECONDS)") bytes of WAL per second"
wait "$idle"
jq -r '"each member uses \(.cpu_percent_per_node) % of a core"' "$directory/idle"
