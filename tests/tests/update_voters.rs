//! Runs `packaging/embedded/update-voters.sh` against a model of a `StatefulSet`.

use std::process::Command;

/// Shell functions that replace `kubectl` and `pogo`, and print the order of events. The controller acts only
/// when a command waits for it. It then replaces every outdated pod that the partition allows.
const MODEL: &str = r#"
read -ra pods <<<"$REVISIONS"
partition=${#pods[@]}
is_ready=yes

replace_pods() {
    local at
    for ((at = ${#pods[@]} - 1; at >= partition; at--)); do
        if [[ ${pods[at]} != target ]]; then pods[at]=target is_ready=; echo "replace-$at"; fi
    done
}
count_updated() { printf '%s\n' "${pods[@]}" | grep -c target; }
pogo() { if [[ $is_ready ]]; then echo wait; else echo wait-before-ready; fi; }
kubectl() {
    case $* in
        get*spec.replicas*) echo "${#pods[@]}" ;;
        get*status.updateRevision*) echo target ;;
        patch*) partition=${4//[^0-9]/} ;;
        'rollout status'*)
            if (($(count_updated) < ${#pods[@]} - partition)); then replace_pods; fi
            is_ready=yes ;;
        wait*delete*pod-name=tenants-voters-?,controller-revision-hash!=target)
            local selector=${*: -1}
            if [[ ${pods[${selector//[^0-9]/}]} != target ]]; then replace_pods; fi ;;
        *) exit 2 ;;
    esac
}
source "$SCRIPT"
"#;

#[test]
fn each_voter_is_replaced_between_two_waits_also_after_an_undo() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/embedded/update-voters.sh");

    for (revisions, expected) in [
        ("other other other", "wait replace-2 wait replace-1 wait replace-0 wait"),
        ("target target target other other", "wait replace-4 wait replace-3 wait"),
        ("target target target", "wait"),
    ] {
        let mut bash = Command::new("bash");
        bash.args(["-c", MODEL]).env("SCRIPT", script).env("REVISIONS", revisions);
        let output = bash.output().unwrap();
        assert!(output.status.success(), "{revisions}: {output:?}");

        let printed = String::from_utf8(output.stdout).unwrap();
        let mut events: Vec<_> = printed.lines().collect();
        events.dedup();
        assert_eq!(events.join(" "), expected, "{revisions}");
    }
}
