# shellcheck shell=bash
# The stages that check source files without running them. Sourced by scripts/test.sh.

stage_fmt() {
    cargo fmt --all --check
    echo "summary: $(source_files | wc -l) files"
}

# Prints the files that match the git path patterns, including new files and excluding deleted ones.
project_files() {
    local file
    while IFS= read -r file; do
        if [[ -f $file ]]; then echo "$file"; fi
    done < <(git ls-files --cached --others --exclude-standard -- "$@")
}

source_files() {
    project_files '*.rs'
}

# Prints the matching scripts, except those that are older than the linters.
linted_files() {
    project_files "$@" ':!docker/prepare.sh' ':!packaging/debian.sh' ':!scripts/figures.py' \
        ':!scripts/'{counts,image,mutants,program,stores,tuned}.sh \
        ':!pogo-http/assets/'{actions,child,children,feed,main,members,model,placement,words}.js
}

# Runs the command $2... on the scripts that match the pattern $1, if there are any.
lint() {
    local files=() file
    while IFS= read -r file; do files+=("$file"); done < <(linted_files "$1")
    if [[ ${#files[@]} -gt 0 ]]; then "${@:2}" "${files[@]}"; fi
}

stage_scripts() {
    lint '*.sh' shellcheck --external-sources
    lint '*.py' python_tool ruff check --no-cache
    lint '*.py' python_tool mypy --strict --cache-dir "$TARGET/mypy"
    lint '*.js' python_tool deno lint
    lint '*.js' python_tool deno check --quiet
    echo "summary: $(linted_files '*.sh' '*.py' '*.js' | wc -l) files"
}

# Reports the rule $1 as broken if the pattern $2 matches a line of the files $3... (git path patterns).
none_match() {
    local rule=$1 pattern=$2 status=0
    shift 2
    git grep --untracked -nIE -e "$pattern" -- "$@" || status=$?
    case $status in
        0) break_rule "$rule" ;;
        1) ;;
        *) break_rule "$rule (the search itself failed)" ;;
    esac
}

break_rule() {
    echo "^ rule broken: $1"
    broken=$((broken + 1))
}

# Prints the test code of the files named on standard input: whole test files, and what follows `#[cfg(test)] mod`.
test_code() {
    local file
    while IFS= read -r file; do
        awk -v file="$file" '
            BEGIN { inside = file ~ /(^|\/)(tests|benches)\/|(^|\/)tests\.rs$/ }
            previous ~ /^#\[cfg\(test\)\]/ && /^(pub(\([a-z]+\))? )?mod [a-z_]+ \{/ { inside = 1 }
            inside { print file ":" FNR ": " $0 }
            { previous = $0 }' "$file"
    done
}

stage_rules() {
    broken=0
    none_match 'every code block in the docs is compiled' '```.*\bignore\b' '*.rs' '*.md'
    none_match 'no test is switched off' '#\[ignore' '*.rs'
    none_match 'nothing is left for later in code' '\b(todo|unimplemented)!|//.*\b(TODO|FIXME|XXX)\b' '*.rs'
    none_match 'no machine-specific path' '(^|[^[:alnum:]_.~/-])/(root|work|home)(/|[^[:alnum:]_/-]|$)' . ':!Cargo.lock'
    none_match 'a module is named after its idea' \
        '^[[:space:]]*(pub(\([a-z]+\))? )?mod (utils?|managers?|helpers?|common|misc)\b' '*.rs'
    # shellcheck disable=SC2016  # the backticks are part of the pattern
    none_match 'an advised command quotes its arguments: use pogo_core::shell::Advice' \
        '(`|: )pogo [a-z]+ ([^` ]+ )*[^` ]*\{' '*/src/*.rs' '*/assets/*.js'
    none_match 'the system may reassign a released port: use pogo_conformance::free_address' \
        '::bind\(.*\.local_addr\(' '*.rs' ':!pogo/benches/ractor'

    none_match 'the promises are judged from outside the node' \
        '\b(node|runtime|world|oracle|observation|observed_state|trace_event)::' 'pogo-sim/src/promise/*.rs'

    # The excluded files sleep in virtual time, except for the benchmark of overload and the cart's effect, which sleep as their work.
    # The benchmark of failovers sleeps for its warm-up and between its writes. That of costs measures idle members.
    if source_files | grep -vE '/(paused|fencing|cart_member/cart|(tests|entities|benches)/overload|benches/(costs|failover)|kit/on_demand|facade/workers|customers|tenants/tests|log_store/virtual_time|simulation/transfers|recipes/import)\.rs$' | test_code | grep -E '(thread|time)::sleep|[^_[:alnum:]]sleep(_until)?\('; then
        break_rule 'a test waits for its condition, it does not sleep'
    fi

    if git grep --untracked -L '^all-features = true' -- ':(glob)pogo*/Cargo.toml' | grep .; then
        break_rule 'docs.rs builds every published crate with all features'
    fi

    local files
    files=$(source_files | wc -l)
    echo "summary: $files source files, $broken rules broken"
    [[ $files -gt 0 && $broken -eq 0 ]]
}

# These tests need only the standard library, so this stage does not wait for a build of the workspace.
stage_links() {
    CARGO_MANIFEST_DIR=$PWD/tests rustc --edition 2024 --test tests/tests/documentation.rs -o "$TARGET/test-links"
    "$TARGET/test-links" | count_passed
}

stage_book() {
    conda_tool mdbook build --dest-dir "$TARGET/book" 2>&1 | tee "$LOGS/book.build"
    # mdBook succeeds despite warnings, such as one about an unclosed HTML tag.
    if grep -qE 'WARN|ERROR' "$LOGS/book.build"; then return 1; fi
    echo "summary: $(grep -c '](' docs/SUMMARY.md) pages in $TARGET/book"
}

stage_clippy() {
    cargo clippy --locked --quiet --workspace --all-targets -- -D warnings
    # --all-targets omits targets with `test = false`.
    cargo clippy --locked --quiet --workspace --test '*' -- -D warnings
    echo "summary: no warnings"
}

# tests/tests/dependency_direction.rs checks what these builds depend on.
stage_minimal() {
    local package
    for package in pogo-core pogo-cli; do
        cargo clippy --locked --quiet --package "$package" --no-default-features -- -D warnings
    done
    echo "summary: no warnings"
}

# With an example, cargo resolves the same features as for clippy, and so reuses the checked dependencies.
stage_doc() {
    RUSTDOCFLAGS="-D warnings" cargo doc --locked --quiet --no-deps --workspace --document-private-items \
        --lib --example hello
    echo "summary: no warnings"
}
