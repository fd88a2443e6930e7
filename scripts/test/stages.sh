# shellcheck shell=bash
# The stages that build and run code. Sourced by scripts/test.sh, which runs each stage in a subshell.

# Every build selects the whole workspace and a test or example. Any other selection would resolve different features,
# and cargo would compile the dependencies again.
WORKSPACE=(--locked --workspace)

is_soak() {
    [[ ${POGO_SOAK:-} == 1 ]]
}

# Prints $1 in the default tier and $2 in the soak tier.
by_tier() {
    if is_soak; then echo "$2"; else echo "$1"; fi
}

# Prints the integer under key $2 of the JSON object $1.
number_in() {
    sed -nE "s/.*\"$2\": ?([0-9]+)[,}].*/\1/p" <<<"$1"
}

# Builds the examples and the pogo program with all backends.
build_programs() {
    cargo build "${WORKSPACE[@]}" --quiet --examples --bin pogo
}

# Builds the pogo program with all backends and prints its path. Only the soak tier uses the release build.
tier_program() {
    if is_soak; then scripts/program.sh; else build_programs && echo "$TARGET/debug/pogo"; fi
}

# Followed by the name of a profile in .config/nextest.toml, which selects and schedules the tests.
NEXTEST=(cargo nextest run "${WORKSPACE[@]}" --cargo-quiet --profile)

# Copies the output of `cargo test` and adds a summary. Fails if no test passed.
count_passed() {
    awk '{ print } /^test result:/ { passed += $4 } END { print "summary: " passed + 0 " passed"; exit !passed }'
}

stage_test() {
    "${NEXTEST[@]}" in-process --lib --tests
}

stage_agent() {
    build_programs
    "${NEXTEST[@]}" agent --test main
}

stage_doctest() {
    cargo test "${WORKSPACE[@]}" --quiet --no-fail-fast --doc | count_passed
}

# Writes a project with two examples to the directory $1. It has the dependencies that the manual lists, and $2 is the
# source of the pogo crate.
write_user_project() {
    local dependencies
    dependencies=$(sed -n '/^\[dependencies\]/,/^```/p' docs/library/embedding.md | grep -v '^```')
    mkdir -p "$1/src/bin"
    cp examples/{hello,chat_service}.rs "$1/src/bin/"
    # With the workspace's versions and profile, cargo reuses the dependencies that other stages have built.
    cp Cargo.lock "$1/"
    {
        printf '[package]\nname = "user"\nedition = "2024"\n[workspace]\n'
        echo "${dependencies/'path = "../pogo/pogo"'/"$2"}"
        sed -n '/^\[profile\.dev/,/^$/p' Cargo.toml
    } >"$1/Cargo.toml"
}

# Builds the project in the directory $1, and runs its smaller example.
build_user_project() {
    cargo build --offline --quiet --manifest-path "$1/Cargo.toml" --target-dir "$TARGET"
    "$TARGET/debug/hello" | tee "$LOGS/package.hello"
    grep -q 'hello, world' "$LOGS/package.hello"
}

# Commits the project's files, including uncommitted changes, to a new repository in the directory $1.
snapshot_repository() (
    rm -rf "$1"
    mkdir -p "$1"
    project_files . | tar -cf - -T - | tar -xf - -C "$1"
    # In a git hook, these variables point to the project's own repository.
    unset GIT_DIR GIT_INDEX_FILE GIT_WORK_TREE
    # With a fixed date, the same files give the same commit, which cargo does not build again.
    export GIT_CONFIG_GLOBAL=/dev/null GIT_{AUTHOR,COMMITTER}_DATE=2025-01-01T00:00:00Z
    git -C "$1" init --quiet --initial-branch main
    git -C "$1" add --all --force
    git -C "$1" -c user.name=test -c user.email=test@example.com commit --quiet --message Snapshot
)

stage_package() {
    local repository=$TARGET/test-package crate name
    USER_PROJECT=$(mktemp -d)
    trap 'rm -rf "$USER_PROJECT"' EXIT
    rm -f "$TARGET"/package/*.crate
    cargo fetch --locked --quiet
    # Verification would build each package from scratch. The project below builds the ones that users depend on.
    cargo package "${WORKSPACE[@]}" --offline --quiet --no-verify --allow-dirty --no-metadata

    write_user_project "$USER_PROJECT" 'version = "*"'
    {
        printf '\n[patch.crates-io]\n'
        for crate in "$TARGET"/package/*.crate; do
            # -m sets the modification time to now, so that cargo notices changed files.
            tar -xzmf "$crate" -C "$USER_PROJECT"
            name=$(basename "$crate" .crate)
            printf '%s = { path = "%s" }\n' "${name%-[0-9]*}" "$name"
        done
    } >>"$USER_PROJECT/Cargo.toml"
    build_user_project "$USER_PROJECT"

    # In offline mode, cargo would not clone even a local repository.
    snapshot_repository "$repository"
    write_user_project "$USER_PROJECT" "git = \"file://$repository\""
    cargo fetch --quiet --manifest-path "$USER_PROJECT/Cargo.toml"
    # The repository contains every file of the packages, so the default tier checks only that its crates resolve.
    if is_soak; then build_user_project "$USER_PROJECT"; fi
    echo "summary: $(find "$TARGET/package" -maxdepth 1 -name '*.crate' | wc -l) packages; two examples build from them," \
        "and $(by_tier resolve build) from git"
}

stage_demo() {
    local program failovers summary children running lost duplicates
    # The README's first command uses the default features, and must work without protoc.
    PROTOC=false cargo check --locked --quiet --package pogo-cli --bin pogo
    program=$(tier_program)
    "$program" demo --nodes 3 --children 300 --kill-every 4s --for "$(by_tier 14s 20s)" --json | tee "$LOGS/demo.json"

    failovers=$(grep -c '"event":"failover"' "$LOGS/demo.json")
    summary=$(grep '"event":"summary"' "$LOGS/demo.json")
    children=$(number_in "$summary" children)
    running=$(number_in "$summary" running)
    lost=$(number_in "$summary" lost)
    duplicates=$(number_in "$summary" duplicates)
    echo "summary: $running of $children children running, $lost lost, $duplicates duplicates, $failovers failovers"
    [[ $children == 300 && $running == 300 && $lost == 0 && $duplicates == 0 && $failovers -ge 2 ]]
}

stage_sim() {
    # The CPU limit catches plans that never end. `cargo bench -p pogo-sim` measures the simulator's speed.
    local program log=$LOGS/sim.json max_cpu_seconds=600 count scenario
    program=$(tier_program)
    count=$(by_tier 400 2000)
    "$program" sim --seeds "0..$count" --nodes 5 --children 20 --seconds 60 --no-shrink --coverage --json \
        --save "$LOGS/failing-plans" >"$log" || [[ $? -eq 1 ]]
    # Omit the plans, which are long and have been saved to files.
    sed -E 's/"plan":"([^"\\]|\\.)*",?//' "$log"

    # The tests of these scenarios use seeds below 100.
    for scenario in chaos netsplit; do
        "$program" sim --scenario "$scenario" --backend hub --seeds "100..$(by_tier 120 400)"
    done

    local summary seeds violations cpu unreached
    unreached=$(grep '"event":"coverage"' "$log" | sed -nE 's/.*"never_reached":\[([^]]*)\].*/\1/p')
    # The entries of "kinds" repeat the keys of the totals.
    summary=$(grep '"event":"summary"' "$log" | sed -E 's/"kinds":\[[^]]*\],//')
    seeds=$(number_in "$summary" seeds)
    violations=$(number_in "$summary" violations)
    cpu=$(number_in "$summary" cpu_seconds)
    echo "summary: $seeds seeds, $violations violations, $cpu s of CPU, states never reached: ${unreached:-none}"
    [[ $seeds == "$count" && $violations == 0 && -z $unreached && $cpu -le $max_cpu_seconds ]]
}

stage_counts() {
    scripts/counts.sh
}

stage_network() {
    build_programs
    with_network_privileges "${NEXTEST[@]}" network --test network
}

stage_wan() {
    local agents backend processes=() process status=0
    agents=$(by_tier 3 9)
    build_programs
    # The backends run side by side, because both mostly wait for the network.
    for backend in gossip libp2p; do
        with_network_privileges scripts/wan_bench.py "$TARGET/debug/pogo" --backend "$backend" --agents "$agents" \
            --children "$(by_tier 100 1000)" --observe "$(by_tier 0 20)" &
        processes+=($!)
    done
    for process in "${processes[@]}"; do wait "$process" || status=$?; done
    echo "summary: $agents agents on gossip and on libp2p"
    return "$status"
}

# Exports the names of the etcd and Redis images, so that each test does not have to look for them.
export_store_images() {
    local images image
    if stores_are_processes; then return; fi
    images=$(scripts/stores.sh)
    echo "$images"
    while IFS= read -r image; do export "${image?}"; done <<<"$images"
}

stage_stores() {
    local options=(--test-threads=6) status=0
    if stores_are_processes; then
        echo "POGO_ETCD is 'process': omitting the tests of partitions between servers, which need containers"
        options+=(--skip partitions::)
    fi
    # The random outages take long, and the fixture checks test only the test servers and proxies.
    if ! is_soak; then options+=(--skip random_outages:: --skip fixture_checks::); fi
    export_store_images
    build_programs
    # Not nextest: with a process for each test, the conformance cases could not share a server container.
    local run=(timeout --foreground 40m cargo test "${WORKSPACE[@]}" --test stores -- "${options[@]}")
    # These tests run alone, because leases and time limits expire if they compete for CPU time.
    # The first has 50 members on one thread.
    local alone=(many_members_that_join_at_once with_large_states blocks_the_server) filter
    if is_soak; then alone+=(garbage_collection:: jobs_due_together); fi
    {
        "${run[@]}" "${alone[@]/#/--skip=}" || status=$?
        for filter in "${alone[@]}"; do "${run[@]}" "$filter" || status=$?; done
    } >"$LOGS/stores.tests" 2>&1
    count_passed <"$LOGS/stores.tests"
    return "$status"
}

stage_faults() {
    local log=$LOGS/faults.tests status=0
    build_programs
    with_network_privileges "${NEXTEST[@]}" faults --test faults 2>&1 | tee "$log" || status=$?
    awk '$1 == "histories:" { checked += $2; failed += $4 }
        END { print "summary: " checked + 0 " histories, " failed + 0 " not linearizable" }' "$log"
    return "$status"
}

# Checks that the pogo command $@ knows the parameters of every optional backend. It opens no connection.
has_all_backends() {
    local scheme output
    for scheme in etcds rediss libp2p; do
        output=$("$@" epoch --backend "$scheme://127.0.0.1:1?unknown=1" 2>&1) || true
        echo "$output"
        [[ $output == *'has no parameter "unknown"'* ]] || return 1
    done
}

stage_versions() {
    local server
    build_programs
    for server in "${CURRENT_SERVERS[@]}"; do
        "$(server_directory "$server")/bin/redis-server" --version
        PATH=$(server_directory "$server")/bin:$PATH POGO_REDIS=process \
            timeout --foreground 20m cargo test "${WORKSPACE[@]}" --test stores -- --test-threads=6 redis:: | count_passed
    done
    echo "summary: the Redis tests pass on ${CURRENT_SERVERS[*]}"
}

stage_mutants() {
    local log=$LOGS/mutants.sim status=0
    # The flag changes every crate, so this build has its own target directory.
    RUSTFLAGS="${RUSTFLAGS:-} --cfg pogo_mutants" cargo test --locked -p pogo-sim --target-dir "$TARGET/mutants" \
        --test main mutants:: -- --nocapture 2>&1 | tee "$log" || status=$?
    # Without the flag, there would be no such test.
    grep -q '^test result: ok. [1-9]' "$log" || status=1
    export_store_images
    # The backend mutants are detected at the default test sizes.
    POGO_SOAK='' scripts/mutants.sh | tee "$LOGS/mutants.backends" || status=$?
    echo "summary: detected $(grep -c ': Some(Found' "$log") mutants in the simulator" \
        "and $(grep -c '^found ' "$LOGS/mutants.backends") in backend tests"
    return "$status"
}

stage_containers() {
    local directory=$TARGET/test-debian package
    rm -rf "$directory"
    mkdir "$directory"
    POGO_PROGRAM=$(tier_program)
    if ! is_soak; then
        # The development build is large, and slow to copy and compress.
        strip -o "$directory/pogo" "$POGO_PROGRAM"
        POGO_PROGRAM=$directory/pogo
        export DPKG_DEB_COMPRESSOR_LEVEL=0
    fi
    export POGO_PROGRAM
    scripts/image.sh

    package=$(packaging/debian.sh "$POGO_PROGRAM" "$directory")
    dpkg-deb --extract "$package" "$directory/unpacked"
    has_all_backends "$directory/unpacked/usr/bin/pogo"
    has_all_backends docker run --rm --network none pogo:local

    "${NEXTEST[@]}" containers --test network
}

stage_browser() {
    "${NEXTEST[@]}" browser --test browser
}

# Sends generated requests to an agent, which must keep running and never return a server error.
stage_api() {
    local program=$TARGET/debug/pogo log=$LOGS/api-agent.log line address process input status=0
    build_programs
    coproc AGENT {
        exec "$program" agent --json --until-stdin-closes --name shop-1 --backend memory://api --http 127.0.0.1:0 2>"$log"
    }
    process=$! input=${AGENT[1]}
    read -r line <&"${AGENT[0]}"
    address=$(sed -E 's/.*"http":"([^"]*)".*/\1/' <<<"$line")
    # With 10 or more examples, Hypothesis searches for slow requests and sometimes fails internally.
    local checks=status_code_conformance,content_type_conformance,response_schema_conformance
    local run=(python_tool schemathesis run pogo-http/assets/openapi.json --url "http://$address" --seed 3
        --continue-on-failure --phases 'examples,coverage,fuzzing' --max-examples 9)
    # A trigger comes first, because it correctly waits 20 s for a child that cannot start.
    "${run[@]}" --checks "not_a_server_error,$checks" --include-path-regex '/trigger$' || status=$?
    # Streaming routes never finish, and a drain would stop the agent.
    "${run[@]}" --checks "not_a_server_error,$checks" \
        --exclude-path-regex '^/v1/(events|live)$|/(logs|drain|call|trigger)$' || status=$?
    # A call correctly returns a server error if the child does not reply in time.
    "${run[@]}" --checks "$checks" --include-path-regex '/call$' || status=$?
    "$program" members --http "$address"
    exec {input}>&-
    wait "$process"
    if grep -a panicked "$log"; then status=1; fi
    echo "summary: $(grep -c operationId pogo-http/assets/openapi.json) operations"
    return "$status"
}

stage_alerts() {
    local rules=packaging/alerts.yaml tests=packaging/alerts.test.yaml alert count=0
    while IFS= read -r alert; do
        if ! grep -qE "^ *- \{labels: '\{alertname=\"$alert\"" "$tests"; then
            echo "no test in $tests expects the alert $alert to fire"
            return 1
        fi
        count=$((count + 1))
    done < <(sed -nE 's/^[ -]*alert: *//p' "$rules")
    # Comparing the counts detects an alert that the search above missed.
    run_promtool check rules "$rules" | grep " $count rules found"
    run_promtool test rules "$tests"
    echo "summary: $count alerts"
}

stage_latency() {
    export_store_images
    export POGO_LATENCY=1
    with_network_privileges "${NEXTEST[@]}" latency --test '*'
}
