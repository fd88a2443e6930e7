//! Placement with allow-lists (R28).

use super::*;

/// Adds a member that allows `programs`.
fn join_allowing(solo: &mut TestNode, name: &str, programs: &[&str]) {
    let peer = TestNode::with(&Config { allow_lists: lists(programs), ..Config::default() });
    solo.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
    solo.owned(name, &OwnedKey::Metadata, peer.published[&OwnedKey::Metadata.to_key()].clone());
}

fn runs(child: &str, program: &str) -> ChildSpec {
    let args = Args::from_value(&json!({ "program": program, "args": [child] }));
    ChildSpec { args, ..spec(child) }
}

fn owner(solo: &TestNode, child: &str) -> Option<String> {
    solo.node.inspect().owner(&id(child)).map(|owner| owner.name.to_string())
}

/// Covers children started both before and after the members joined.
#[test]
fn children_go_only_where_their_program_is_allowed() {
    let mut solo = TestNode::new();
    for n in 0..30 {
        let program = ["/bin/a", "/bin/b", "/bin/c"][n % 3];
        solo.start(runs(&format!("before{n}"), program)).unwrap();
    }
    join_allowing(&mut solo, "b", &["/bin/b"]);
    join_allowing(&mut solo, "c", &["/bin/b", "/bin/c"]);
    let mut owned = BTreeMap::new();
    for n in 0..30 {
        let program = ["/bin/a", "/bin/b", "/bin/c"][n % 3];
        solo.start(runs(&format!("after{n}"), program)).unwrap();
        for child in [format!("before{n}"), format!("after{n}")] {
            let set = owned.entry(program).or_insert_with(BTreeSet::new);
            set.insert(owner(&solo, &child).unwrap());
        }
    }
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    let expected = [
        ("/bin/a", names(&["a"])),
        ("/bin/b", names(&["a", "b", "c"])),
        ("/bin/c", names(&["a", "c"])),
    ];
    assert_eq!(owned, expected.into());
}

#[test]
fn disallowed_program_is_the_pending_reason() {
    let mut solo = TestNode::with(&Config { allow_lists: lists(&["/bin/a"]), ..Config::default() });
    solo.start(runs("x", "/bin/x")).unwrap();
    let field = "program".to_owned();
    let value = "/bin/x".to_owned();
    let why = PendingReason::NoMemberAllows { field: field.clone(), value: value.clone() };
    assert_eq!(
        why.to_string(),
        "no live member allows program \"/bin/x\": add it to a member's allow-list, or change the spec"
    );
    assert_eq!(solo.status("x"), Some(Status::Pending { why }));
    let explained = solo.node.inspect().explain(&id("x")).unwrap();
    let refusal = Exclusion::NotAllowed { field, value };
    assert_eq!(explained.excluded, [(MemberName::new("a").unwrap(), refusal)]);
    assert_eq!(
        solo.node.inspect().members()[0].kinds,
        metadata().kinds,
        "the displayed kinds must match the metadata"
    );
    // A new member allows the program.
    join_allowing(&mut solo, "b", &["/bin/x"]);
    assert_eq!(owner(&solo, "x").as_deref(), Some("b"));
}

#[test]
fn long_allow_list_restricts_placement() {
    let only = AllowList::new("program", (0..1_000).map(|n| format!("/bin/{n}")));
    let allow_lists = [(Kind::new("k").unwrap(), only)].into();
    let mut solo = TestNode::with(&Config { allow_lists, ..Config::default() });
    solo.start(runs("listed", "/bin/999")).unwrap();
    solo.start(runs("unlisted", "/bin/x")).unwrap();
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    let published = solo.published[&OwnedKey::Metadata.to_key()].clone();
    solo.owned("b", &OwnedKey::Metadata, published);
    assert!(owner(&solo, "listed").is_some());
    assert_eq!(owner(&solo, "unlisted"), None);
}

#[test]
fn allowing_one_waiting_program_does_not_place_the_others() {
    let allow_lists = [(Kind::new("k").unwrap(), AllowList::new("program", []))].into();
    let mut solo = TestNode::with(&Config { allow_lists, ..Config::default() });
    solo.start(runs("x", "/bin/x")).unwrap();
    solo.start(runs("y", "/bin/y")).unwrap();
    join_allowing(&mut solo, "b", &["/bin/x"]);
    assert_eq!((owner(&solo, "x").as_deref(), owner(&solo, "y")), (Some("b"), None));
}

fn lists(programs: &[&str]) -> BTreeMap<Kind, AllowList> {
    let only = AllowList::new("program", programs.iter().map(ToString::to_string));
    [(Kind::new("k").unwrap(), only)].into()
}

#[test]
fn changed_list_replaces_the_one_that_a_peer_saw_at_the_join() {
    let mut changing = TestNode::new();
    changing.input(Input::AllowLists(lists(&["/bin/new"])));
    let mut peer = TestNode::with(&Config { allow_lists: lists(&[]), ..Config::default() });
    join_allowing(&mut peer, "b", &["/bin/old"]);
    peer.start(runs("old", "/bin/old")).unwrap();
    peer.start(runs("new", "/bin/new")).unwrap();
    assert_eq!((owner(&peer, "old").as_deref(), owner(&peer, "new")), (Some("b"), None));
    peer.owned("b", &OwnedKey::Metadata, changing.published[&OwnedKey::Metadata.to_key()].clone());
    assert_eq!((owner(&peer, "old"), owner(&peer, "new").as_deref()), (None, Some("b")));
}

#[test]
fn newly_allowed_child_starts_only_after_peers_have_seen_the_list() {
    let mut solo = TestNode::with(&Config { allow_lists: lists(&[]), ..Config::default() });
    join_allowing(&mut solo, "b", &["/bin/b"]);
    solo.agree("b");
    solo.start(runs("x", "/bin/x")).unwrap();
    solo.input(Input::AllowLists(lists(&["/bin/x"])));
    assert_eq!(solo.published("x"), None);
    solo.agree("b");
    assert_eq!(solo.published("x"), Some(ReportPhase::Starting));
}
