# shellcheck shell=bash
# The stages that run code. Sourced by scripts/test.sh, which runs each stage in a subshell.

# Prints $1 in the default tier and $2 in the soak tier.
by_tier() {
    if is_soak; then echo "$2"; else echo "$1"; fi
}

# Prints the integer under key $2 of the JSON object $1.
number_in() {
    sed -nE "s/.*\"$2\": ?([0-9]+)[,}].*/\1/p" <<<"$1"
}

# Copies the output of `cargo test` and adds a summary. Fails if no test passed.
count_passed() {
    awk '{ print } /^test result:/ { passed += $4 } END { print "summary: " passed + 0 " passed"; exit !passed }'
}

stage_test() {
    "${NEXTEST[@]}" in-process
}

stage_compute() {
    "${NEXTEST[@]}" compute
}

stage_agent() {
    "${NEXTEST[@]}" agent
}

stage_doctest() {
    cargo test "${WORKSPACE[@]}" --quiet --no-fail-fast --doc | count_passed
}

# Prints the workspace's development profile. A project with the same profile and versions reuses the built dependencies.
development_profile() {
    sed -n '/^\[profile\.dev/,/^$/p' Cargo.toml
}

# Writes a project with two examples to the directory $1. It has the dependencies that the guide lists, and $2 is the
# source of the pogo crate.
write_user_project() {
    local dependencies
    dependencies=$(sed -n '/^\[dependencies\]/,/^```/p' docs/guide/service.md | grep -v '^```')
    mkdir -p "$1/src/bin"
    cp -r examples/{hello.rs,shop} "$1/src/bin/"
    cp Cargo.lock "$1/"
    {
        printf '[package]\nname = "user"\nedition = "2024"\n[workspace]\n'
        echo "${dependencies/'git = "URL", rev = "COMMIT"'/"$2"}"
        development_profile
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
    local repository=$TARGET/test-package crate name manifest licence
    USER_PROJECT=$(mktemp -d)
    trap 'rm -rf "$USER_PROJECT"' EXIT
    rm -f "$TARGET"/package/*.crate
    cargo fetch --locked --quiet
    # Verification would build each package from scratch. In the soak tier, the project below builds those that users need.
    cargo package "${WORKSPACE[@]}" --offline --quiet --no-verify --allow-dirty --no-metadata
    for manifest in pogo*/Cargo.toml; do
        crate=$(echo "$TARGET/package/${manifest%/*}"-[0-9]*.crate)
        # Compares the content, because a checkout without symbolic links has only the target's path in these files.
        for licence in LICENSE-{APACHE,MIT}; do
            if ! tar -xzOf "$crate" "$(basename "$crate" .crate)/$licence" | cmp -s - "$licence"; then
                echo "$crate lacks the text of $licence"
                return 1
            fi
        done
    done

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
    cargo fetch --offline --quiet --manifest-path "$USER_PROJECT/Cargo.toml"
    if is_soak; then build_user_project "$USER_PROJECT"; fi

    # In offline mode, cargo would not clone even a local repository.
    snapshot_repository "$repository"
    write_user_project "$USER_PROJECT" "git = \"file://$repository\""
    cargo fetch --quiet --manifest-path "$USER_PROJECT/Cargo.toml"
    if is_soak; then build_user_project "$USER_PROJECT"; fi
    echo "summary: $(find "$TARGET/package" -maxdepth 1 -name '*.crate' | wc -l) packages;" \
        "two examples $(by_tier resolve build) from them and from git"
}

stage_demo() {
    local command name refusal failovers summary children running lost duplicates
    read -ra command < <(grep -m 1 '^cargo run .* -- demo$' README.md)
    # The command must work without protoc, and with the settings of its own profile.
    export PROTOC=false
    unset CARGO_PROFILE_DEV_CODEGEN_UNITS RUSTC_WORKSPACE_WRAPPER

    # Only this stage runs a program that lacks these commands.
    for name in bench sim; do
        if refusal=$("${command[@]:0:${#command[@]}-1}" "$name" --json 2>&1); then return 1; fi
        grep -F -- "build it with --features $name" <<<"$refusal" || { echo "$refusal"; return 1; }
    done

    # This demo fails if the total of its wallets changes.
    "${command[@]}" --wallets --kill-every 6s --for 20s --json | tail -n 1
    "${command[@]}" --nodes 3 --children 300 --kill-every 4s --for 20s --json | tee "$LOGS/demo.json"

    failovers=$(grep -c '"event":"failover"' "$LOGS/demo.json")
    summary=$(grep '"event":"summary"' "$LOGS/demo.json")
    children=$(number_in "$summary" children)
    running=$(number_in "$summary" running)
    lost=$(number_in "$summary" lost)
    duplicates=$(number_in "$summary" duplicates)
    echo "summary: $running of $children children running, $lost lost, $duplicates duplicates, $failovers failovers"
    [[ $children == 300 && $running == 300 && $lost == 0 && $duplicates == 0 && $failovers -ge 2 ]]
}

# Prints the simulator's output in the file $1 without the plans, which are long and have been saved to files.
without_plans() {
    sed -E 's/"plan":"([^"\\]|\\.)*",?//' "$1"
}

# Prints the summary in the simulator's output $1, without the entries of "kinds", which repeat the keys of the totals.
simulator_summary() {
    grep '"event":"summary"' "$1" | sed -E 's/"kinds":\[[^]]*\],//'
}

# Judges $2 plans of each profile by the promises, from the seed $1 on. Saves the failing plans in the directory $3.
run_profiles() {
    local profile status=0
    for profile in core placement available data-loss; do
        "$(tier_program)" sim --profile "$profile" --seeds "$1..$(($1 + $2))" --no-shrink --save "$3" || status=$?
    done
    return "$status"
}

stage_sim() {
    # The CPU limit catches plans that never end. `cargo bench -p pogo-sim` measures the simulator's speed.
    local program log=$LOGS/sim.json first=${POGO_FIRST_SEED:-0} max_cpu_seconds_per_seed=2 count scenario
    program=$(tier_program)
    count=$(by_tier 100 2000)
    local range=$first..$((first + count))
    "$program" sim --seeds "$range" --nodes 5 --children 20 --seconds 60 --no-shrink --coverage --json \
        --save "$LOGS/failing-plans" >"$log" || [[ $? -eq 1 ]]
    without_plans "$log"
    run_profiles "$first" $((2 * count)) "$LOGS/failing-plans"

    # The stage `compute` runs the first seeds of these scenarios.
    if is_soak; then
        for scenario in chaos netsplit; do
            "$program" sim --scenario "$scenario" --backend hub --seeds "$first..$((first + 300))"
        done
    fi

    local summary seeds violations cpu unreached
    unreached=$(grep '"event":"coverage"' "$log" | sed -nE 's/.*"never_reached":\[([^]]*)\].*/\1/p')
    summary=$(simulator_summary "$log")
    seeds=$(number_in "$summary" seeds)
    violations=$(number_in "$summary" violations)
    cpu=$(number_in "$summary" cpu_seconds)
    # A short run misses some rare states.
    if ! is_soak; then unreached=; fi
    echo "summary: seeds $range, $violations violations${unreached:+, states never reached: $unreached}"
    [[ $seeds == "$count" && $violations == 0 && -z $unreached && $cpu -le $((count * max_cpu_seconds_per_seed)) ]]
}

stage_counts() {
    local cases=()
    if is_soak; then cases=(--all); fi
    scripts/growth.py "$TARGET/debug/examples/growth" "${cases[@]}"
    scripts/counts.sh --no-build
}

stage_network() {
    with_network_privileges "${NEXTEST[@]}" network
}

stage_wan() {
    local agents backend processes=() process status=0
    agents=$(by_tier 3 9)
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

# Exports the names of the servers' images, so that each test does not have to look for them.
export_store_images() {
    local images image
    if stores_are_processes; then return; fi
    images=$(scripts/stores.sh)
    echo "$images"
    while IFS= read -r image; do export "${image?}"; done <<<"$images"
}

# These store tests run alone, because leases and time limits expire if they compete for CPU time.
# The first has 50 members on one thread.
LOAD_TESTS=(many_members_that_join_at_once with_large_states blocks_the_server)
if is_soak; then
    LOAD_TESTS+=(garbage_collection:: jobs_due_together_restart_no_strict_child::{etcd,soak::redis,soak::postgres})
fi

stage_stores() {
    local options=("${LOAD_TESTS[@]/#/--skip=}")
    if stores_are_processes; then
        echo "POGO_ETCD is 'process': omitting the tests of partitions between servers, which need containers"
        options+=(--skip partitions::)
    fi
    # The random outages take long, and the fixture checks test only the test servers and proxies.
    if ! is_soak; then options+=(--skip soak:: --skip random_outages:: --skip fixture_checks::); fi
    export_store_images
    run_store_tests "${options[@]}" 2>&1 | count_passed
}

stage_load() {
    local options=("${LOAD_TESTS[@]}")
    if ! is_soak; then options+=(--skip soak::); fi
    export_store_images
    RUST_TEST_THREADS=1 run_store_tests "${options[@]}" 2>&1 | count_passed
}

stage_faults() {
    local log=$LOGS/faults.tests status=0
    with_network_privileges "${NEXTEST[@]}" faults 2>&1 | tee "$log" || status=$?
    awk '$1 == "histories:" { checked += $2; failed += $4 }
        END { print "summary: " checked + 0 " histories, " failed + 0 " not linearizable" }' "$log"
    return "$status"
}

# Checks that the pogo command $@ knows the parameters of every optional backend. It opens no connection.
has_all_backends() {
    local scheme output
    for scheme in etcds rediss postgres libp2p; do
        output=$("$@" epoch --backend "$scheme://127.0.0.1:1?unknown=1" 2>&1) || true
        echo "$output"
        [[ $output == *'has no parameter "unknown"'* ]] || return 1
    done
}

stage_versions() {
    local server
    for server in "${CURRENT_SERVERS[@]}"; do
        "$(server_directory "$server")/bin/redis-server" --version
        PATH=$(server_directory "$server")/bin:$PATH POGO_REDIS=process \
            run_store_tests redis:: restart_of_the_only_server_evicts_no_member::redis | count_passed
    done
    current_postgres_works
    PATH=$(server_directory "$CURRENT_POSTGRES")/bin:$PATH POGO_POSTGRES=process \
        run_store_tests postgres:: --skip ten_minutes | count_passed
    echo "summary: the tests pass on ${CURRENT_SERVERS[*]} $CURRENT_POSTGRES"
}

stage_mutants() {
    local log=$LOGS/mutants.sim status=0
    # A mutant must be detected by fixed seeds.
    unset POGO_FIRST_SEED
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

    "${NEXTEST[@]}" containers
}

stage_browser() {
    "${NEXTEST[@]}" browser
}

# Sends generated requests to an agent, which must keep running and never return a server error.
stage_api() {
    local program=$TARGET/debug/pogo log=$LOGS/api-agent.log line address process input status=0
    coproc AGENT {
        exec "$program" agent --json --until-stdin-closes --name shop-1 --backend memory://api --http 127.0.0.1:0 2>"$log"
    }
    process=$! input=${AGENT[1]}
    read -r line <&"${AGENT[0]}"
    address=$(sed -E 's/.*"http":"([^"]*)".*/\1/' <<<"$line")
    # With 10 or more examples, Hypothesis searches for slow requests and sometimes fails internally.
    local checks=status_code_conformance,content_type_conformance,response_schema_conformance
    local run=(python_tool schemathesis run pogo-http/assets/openapi.json --url "http://$address" --seed 3
        --header "Authorization: Bearer $(<"$XDG_STATE_HOME/pogo/token")"
        --continue-on-failure --phases 'examples,coverage,fuzzing' --max-examples 9)
    # These come first, because they correctly wait 20 s or more for a child that cannot start or has no quorum.
    local waiting='/trigger$|^(PUT|POST) .*/state$'
    "${run[@]}" --checks "not_a_server_error,$checks" --include-name-regex "$waiting" || status=$?
    # Streaming routes never finish, and a drain would stop the agent.
    "${run[@]}" --checks "not_a_server_error,$checks" \
        --exclude-name-regex "$waiting"'| /v1/(events|live)$|/(logs|drain|call)$' || status=$?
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

stage_manifests() {
    local files=(packaging/kubernetes.yaml packaging/embedded/*.yaml) valid
    python_tool kubernetes-validate --strict "${files[@]}" | tee "$LOGS/manifests.results"
    # The tool only warns about a resource for which it has no schema.
    valid=$(grep -c ' passed for resource ' "$LOGS/manifests.results")
    [[ $valid -eq $(cat "${files[@]}" | grep -c '^kind:') ]]
    echo "summary: $valid resources"
}

stage_latency() {
    export_store_images
    export POGO_LATENCY=1
    with_network_privileges "${NEXTEST[@]}" latency
}
