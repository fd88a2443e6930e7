#!/usr/bin/env bash
# Starts a PostgreSQL server, and benchmarks sharded entities on it. With BASELINE, which is another pogo program, it also
# compares the rates of unsharded entities. Needs Linux, PostgreSQL, jq, and 5 GB in TMPDIR for ten million rows.
#
# usage: [BASELINE=PROGRAM] scripts/sharded_bench.sh PROGRAM [FLAGS OF `pogo bench`...]
set -euo pipefail

program=${1:?give the path of a pogo program with the features bench and postgres}
shift
if [[ $# -eq 0 ]]; then set -- --rows 10000000 --children 6000 --callers 64; fi

# shellcheck source=scripts/postgres_server.sh
source "$(dirname "$0")/postgres_server.sh"
wait_for 'SELECT true' "$postmaster"

# Prints the results of the `entities` scenario with the program $1.
unsharded() {
    "$1" bench --json --trials 1 --backend "$postgres_url" --scenario entities --children 1000 --for 2s
    sql 'SET client_min_messages = warning; DROP SCHEMA pogo CASCADE' >/dev/null
}

if [[ -n ${BASELINE:-} ]]; then
    { unsharded "$BASELINE"; unsharded "$program"; } | jq -sr '. as [$old, $new] | $old | keys[] | select(test("^entity_.*_per_s$"))
        | "unsharded \(.): \($new[.]), baseline \($old[.]), ratio \($new[.] / $old[.] * 100 | round / 100)"'
fi
"$program" bench --trials 1 --backend "$postgres_url" --scenario sharded "$@"
