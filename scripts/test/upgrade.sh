# shellcheck shell=bash
# The soak stage that runs the last release beside this checkout. Sourced by scripts/test.sh.

# Builds this checkout's `upgrade_member` under the name $1 against the commit $2, as a user's project with a git
# dependency would. The other arguments are options for cargo.
build_older_member() {
    local name=$1 commit=$2 project=$TARGET/$1
    if ! git cat-file -e "$commit^{commit}"; then
        echo "this clone lacks the release ${commit:0:7}: run 'git fetch --unshallow', or set POGO_${name^^}" >&2
        return 1
    fi
    mkdir -p "$project"
    git show "$commit:Cargo.lock" >"$project/Cargo.lock"
    cat >"$project/Cargo.toml" <<TOML
[package]
name = "$name"
edition = "2024"

[[bin]]
name = "$name"
path = "$PWD/tests/faults/programs/upgrade_member/main.rs"

[dependencies]
pogo = { git = "file://$(git rev-parse --path-format=absolute --git-common-dir)", rev = "$commit" }
rustix = { version = "1", features = ["time"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tokio = { version = "1", features = ["full"] }
tracing-subscriber = { version = "0.3", default-features = false, features = ["env-filter", "fmt"] }

[workspace]
$(development_profile)
TOML
    cargo build --quiet --manifest-path "$project/Cargo.toml" --target-dir "$TARGET" "${@:3}"
}

stage_upgrade() {
    if [[ -z ${POGO_RELEASED_MEMBER:-} ]]; then
        build_older_member released_member "$RELEASED" --features pogo/full
        export POGO_RELEASED_MEMBER=$TARGET/debug/released_member
    fi
    with_network_privileges "${NEXTEST[@]}" upgrade
}
