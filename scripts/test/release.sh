# shellcheck shell=bash
# The soak stages that check what a release promises: compilers, platforms, API and licences. Sourced by scripts/test.sh.

# The commit of the last release, 0.8.0. The stages `semver` and `upgrade` compare this checkout with it.
RELEASED=35675bb443eb94b82c6feb09aecc523596a98c65

# Makes the toolchain that `find_toolchain $@` prints the current one. It gets its own target directory.
use_toolchain() {
    local directory
    directory=$(find_toolchain "$@")
    export PATH=$directory/bin:$PATH CARGO_TARGET_DIR=$TARGET/rust-$1
    # Cargo looks for subcommands in rustup's directory first, unless that directory is in the PATH.
    PATH+=:${CARGO_HOME:-$HOME/.cargo}/bin
    unset RUSTC RUSTUP_TOOLCHAIN
    rustc --version | grep -F "rustc $1."
}

stage_msrv() {
    use_toolchain "$MINIMUM_RUST"
    cargo check "${WORKSPACE[@]}" --quiet --keep-going --all-targets
    # --all-targets omits targets with `test = false`.
    cargo check "${WORKSPACE[@]}" --quiet --keep-going --test '*'
    echo "summary: compiles with Rust $MINIMUM_RUST"
}

# The pages of the released manual whose code is complete. The code of the other pages is a copy of the examples.
RELEASED_PAGES=(README.md docs/guide/{first-job,jobs,entities}.md docs/children/{moves,sets}.md docs/production/snapshots.md
    docs/library/{tasks,outbox,state,by-hand,evolving-children}.md)

# Prints the options with which cargo gives an example its dependencies and features, one on each line.
options_of_examples() {
    # Cargo shows a command only if it has to run it.
    touch examples/hello.rs
    cargo build "${WORKSPACE[@]}" --example hello --verbose --color never 2>"$1/cargo.log" || { cat "$1/cargo.log" >&2; return 1; }
    grep -e '--crate-name hello ' "$1/cargo.log" | tr -d '`' | xargs printf '%s\n' | sed -nE '/^(--extern|--cfg|-L)$/{N;p}'
}

# Compiles the released examples and runs the code of the released manual, after the steps of intended-breaks.patch.
# A cargo project of their own would resolve other features, and compile the dependencies again.
stage_semver() {
    local released=$TARGET/released breaks=scripts/test/intended-breaks.patch options programs file status=0
    rm -rf "$released"
    mkdir -p "$released"
    git archive "$RELEASED" README.md docs examples pogo/src/entity_attribute.md | tar -x -C "$released"
    if grep -q '^--- ' "$breaks"; then patch --batch --fuzz=0 --strip=1 --directory="$released" <"$breaks"; fi

    options_of_examples "$released" >"$released/options"
    mapfile -t options <"$released/options"
    options+=(--edition 2024 --cap-lints allow)
    export CARGO_MANIFEST_DIR=$released/examples

    # The manual's code for the test kit is in tests/simulation.
    mapfile -t programs < <(sed -nE '/^\[\[example\]\]/,/^$/s/^path = "(.*)"$/\1/p' "$released/examples/Cargo.toml")
    for file in "${programs[@]}" tests/simulation/main.rs; do
        rustc "${options[@]}" --test --emit metadata --out-dir "$released" "$released/examples/$file" || status=1
    done

    for file in "${RELEASED_PAGES[@]}"; do
        printf '#[doc = include_str!("%s")]\npub mod %s {}\n' "$file" "$(tr 'A-Z/.-' 'a-z___' <<<"$file")"
    done >"$released/manual.rs"
    rustdoc "${options[@]}" --test "$released/manual.rs" || status=1

    if [[ $status -ne 0 ]]; then echo "a program of ${RELEASED:0:7} is broken: see \"Public API\" in CONTRIBUTING.md" >&2; fi
    echo "summary: ${#programs[@]} examples and ${#RELEASED_PAGES[@]} pages of ${RELEASED:0:7}"
    [[ $status -eq 0 && ${#programs[@]} -gt 0 ]]
}

# Runs clippy for the target $1, with the options $2... Clippy links nothing, so C code does not have to be compiled.
cross_clippy() {
    local stub=$PWD/scripts/test/stub-cc.sh
    env "CC_${1//-/_}=$stub" "AR_${1//-/_}=$stub" \
        cargo clippy "${WORKSPACE[@]}" --quiet --keep-going --target "$@" -- -D warnings
}

stage_platforms() {
    local status=0
    use_toolchain "$MINIMUM_RUST" "$MACOS" "$WINDOWS"
    # On macOS, the stage `clippy` must pass, so the tests are included.
    cross_clippy "$MACOS" --all-targets || status=$?
    cross_clippy "$MACOS" --test '*' || status=$?
    cross_clippy "$WINDOWS" --lib --bins --features pogo-cli/full || status=$?
    echo "summary: $MACOS and $WINDOWS"
    return "$status"
}

stage_deny() {
    conda_tool cargo-deny --locked check --allow duplicate bans licenses sources
    echo "summary: bans, licences and sources"
}

stage_workflows() {
    conda_tool actionlint
    echo "summary: $(project_files .github/workflows | wc -l) files"
}
