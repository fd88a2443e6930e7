# shellcheck shell=bash
# The soak stage that runs the last release beside this checkout. Sourced by scripts/test.sh.

# Builds this checkout's `upgrade_member` against the last release, as a user's project with a git dependency would.
build_released_member() {
    local project=$TARGET/released-member
    if ! git cat-file -e "$RELEASED^{commit}"; then
        echo "this clone lacks the last release: run 'git fetch --unshallow', or set POGO_RELEASED_MEMBER" >&2
        return 1
    fi
    mkdir -p "$project"
    git show "$RELEASED:Cargo.lock" >"$project/Cargo.lock"
    cat >"$project/Cargo.toml" <<TOML
[package]
name = "released_member"
edition = "2024"

[[bin]]
name = "released_member"
path = "$PWD/tests/faults/programs/upgrade_member/main.rs"

[dependencies]
pogo = { git = "file://$(git rev-parse --path-format=absolute --git-common-dir)", rev = "$RELEASED", features = ["full"] }
rustix = { version = "1", features = ["time"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tokio = { version = "1", features = ["full"] }
tracing-subscriber = { version = "0.3", default-features = false, features = ["env-filter", "fmt"] }

[workspace]
$(development_profile)
TOML
    cargo build --quiet --manifest-path "$project/Cargo.toml" --target-dir "$TARGET"
}

stage_upgrade() {
    if [[ -z ${POGO_RELEASED_MEMBER:-} ]]; then
        build_released_member
        export POGO_RELEASED_MEMBER=$TARGET/debug/released_member
    fi
    with_network_privileges "${NEXTEST[@]}" upgrade
}
