//! Which callers a member admits, over real connections.

use pogo_core::{
    membership::{CALLS_ADDRESS, OwnedUpdate, ask_for},
    record,
};

use super::*;
use crate::{
    accept::MAX_PENDING_HANDSHAKES,
    calls::{
        admission::{CALL, Caller},
        roster::FEED_LAG,
    },
};

const UNLISTED: &str = "the member's store does not list the caller";

fn store_keys() -> CallsConfig {
    config(None).trust_store()
}

/// Joins two members that have seen each other.
async fn pair(store: &MemoryBackend, one: CallsConfig, other: CallsConfig) -> (Member, Member) {
    let one = Member::join(store, 1, Some(one)).await;
    let other = Member::join(store, 2, Some(other)).await;
    one.sees(&other).await;

    (one, other)
}

/// Opens a stream, and returns the caller's end and the callee's.
async fn connect(caller: &Member, to: &Member) -> (Stream, Stream) {
    let mut incoming = to.presence.incoming_streams().unwrap();
    let outbound = caller.presence.open_stream(&to.me).await.unwrap();

    let mut ends = (outbound, incoming.recv().await.unwrap()().unwrap());
    exchange(&mut ends).await;
    ends
}

async fn exchange((outbound, inbound): &mut (Stream, Stream)) {
    send(outbound, &[1]).await;
    assert_eq!(inbound.read_u8().await.unwrap(), 1);

    send(inbound, &[2]).await;
    assert_eq!(outbound.read_u8().await.unwrap(), 2);
}

/// Returns the calling side of `member`, as if its store listed `listed`.
fn caller_that_lists(member: &Member, listed: &Member) -> Caller {
    let roster = Arc::new(Roster::new(TTL));
    roster.member_up(&listed.me, listed.listener().credentials.public_key());

    Caller { boot: member.me.boot, credentials: Arc::clone(&member.listener().credentials), roster }
}

/// Asserts that `caller` gets no stream to the member, and returns the error.
async fn refusal(caller: &Caller, to: &Member) -> String {
    let mut incoming = to.presence.incoming_streams().unwrap();
    let opened = caller.open(&to.address().to_string(), to.me.boot).await;

    assert!(incoming.try_recv().is_err(), "the callee received the stream");
    opened.map(drop).unwrap_err().to_string()
}

async fn publish_address(presence: &dyn Presence, address: SocketAddr) {
    let value = Some(address.to_string().into());
    presence
        .publish(vec![OwnedUpdate { key: record::Key::new(CALLS_ADDRESS), value }])
        .await
        .unwrap();
}

#[tokio::test]
async fn members_call_each_other_at_every_step_from_a_key_file_to_store_keys() {
    let key_file = config(Some(1));
    let both = config(Some(1)).trust_store();

    for (one, other) in [
        (key_file, both.clone()),
        // The key files differ, so this succeeds only if the store's keys take precedence.
        (both.clone(), config(Some(2)).trust_store()),
        (both, store_keys()),
        (store_keys(), store_keys()),
    ] {
        let (one, other) = pair(&MemoryBackend::isolated(), one, other).await;
        connect(&one, &other).await;
        connect(&other, &one).await;
    }
}

#[tokio::test]
async fn member_that_trusts_the_store_rejects_plaintext_and_unknown_key_files_in_both_directions() {
    for (trusting, other, remedy) in [
        (store_keys(), config(None), "set `calls_trust=store` in its URL"),
        (store_keys(), config(Some(1)), "set `calls_trust=store` in its URL"),
        (config(Some(1)).trust_store(), config(None), "another `calls_key`"),
    ] {
        let (trusting, other) = pair(&MemoryBackend::isolated(), trusting, other).await;

        let inbound = refusal(&caller_that_lists(&other, &trusting), &trusting).await;
        assert!(inbound.contains("set `calls_trust=store` in the caller's URL"), "{inbound}");

        let outbound = refusal(&caller_that_lists(&trusting, &other), &other).await;
        assert!(outbound.contains(remedy), "{outbound}");
    }
}

#[tokio::test]
async fn member_on_a_copy_of_the_store_cannot_reach_the_original() {
    let refuses = |config: CallsConfig| async move {
        let original = Member::join(&MemoryBackend::isolated(), 1, Some(config.clone())).await;
        let mut incoming = original.presence.incoming_streams().unwrap();

        let copy = MemoryBackend::isolated();
        let copied = copy.join(original.registration.clone()).await.unwrap();
        publish_address(&*copied.presence, original.address()).await;
        let rehearsal = Member::join(&copy, 2, Some(config)).await;

        let error = rehearsal.refusal(&copied.me).await;
        assert!(error.contains(UNLISTED), "{error}");
        assert!(incoming.try_recv().is_err());
    };

    tokio::join!(refuses(config(None)), refuses(config(Some(1))), refuses(store_keys()));
}

#[tokio::test]
async fn caller_needs_the_key_that_is_listed_for_its_boot_id() {
    let (listed, callee) = pair(&MemoryBackend::isolated(), store_keys(), store_keys()).await;
    let same_boot = Member::join(&MemoryBackend::isolated(), 1, Some(store_keys())).await;
    assert_eq!(same_boot.me.boot, listed.me.boot);

    let error = refusal(&caller_that_lists(&same_boot, &callee), &callee).await;
    assert!(error.contains(UNLISTED), "{error}");
}

#[tokio::test]
async fn callee_needs_the_key_that_is_listed_for_its_boot_id() {
    let (caller, listed) = pair(&MemoryBackend::isolated(), store_keys(), store_keys()).await;
    let same_boot = Member::join(&MemoryBackend::isolated(), 2, Some(store_keys())).await;

    let error = refusal(&caller_that_lists(&caller, &listed), &same_boot).await;
    assert!(error.contains("did not prove the member's key"), "{error}");
}

#[tokio::test]
async fn caller_cannot_be_anonymous_with_any_credential() {
    for config in [config(None), config(Some(1)), store_keys()] {
        let (one, other) = pair(&MemoryBackend::isolated(), config.clone(), config).await;
        let mut incoming = other.presence.incoming_streams().unwrap();

        let address = other.address().to_string();
        let key = other.listener().credentials.public_key();
        let stream = one.listener().credentials.dial(&address, key).await.unwrap();

        assert!(ask_for(other.me.boot, Box::new(stream)).await.is_err());
        assert!(incoming.try_recv().is_err());
    }
}

#[tokio::test]
async fn shared_listener_admits_a_caller_only_to_its_own_scope() {
    let store = MemoryBackend::isolated();
    let (caller, same_scope) = pair(&store, store_keys(), store_keys()).await;

    let join = Join { scope: Scope::new("other").unwrap(), ..join_request(3) };
    let calls = Arc::clone(&same_scope.calls);
    let other_scope = Member::join_with(calls, &store, join, Some(store_keys()), TTL).await;
    assert_eq!(other_scope.address(), same_scope.address());

    connect(&caller, &same_scope).await;
    let error = refusal(&caller_that_lists(&caller, &other_scope), &other_scope).await;
    assert!(error.contains(UNLISTED), "{error}");
}

#[tokio::test]
async fn caller_can_retry_once_a_lagging_feed_lists_it() {
    let store = MemoryBackend::isolated();
    let lagging = Member::join(&store, 1, Some(store_keys())).await;
    let _incoming = lagging.presence.incoming_streams();
    lagging.reads_feed.send_replace(false);
    let caller = Member::join(&store, 2, Some(store_keys())).await;

    // The store has the caller, so the refusal also shows that the callee does not query it.
    let error = caller.presence.open_stream(&lagging.me).await.map(drop).unwrap_err();
    assert!(error.is_retryable() && error.to_string().contains(UNLISTED), "{error}");

    lagging.reads_feed.send_replace(true);
    connect(&caller, &lagging).await;
}

#[tokio::test]
async fn waiting_callers_are_limited_and_do_not_exclude_a_member() {
    let (listed, member) = pair(&MemoryBackend::isolated(), config(None), config(None)).await;
    let mut incoming = member.presence.incoming_streams().unwrap();
    let address = member.address().to_string();
    let unlisted_boot = [9; 16];
    let request =
        [[CALL].as_slice(), &member.me.boot.bits().to_le_bytes(), &unlisted_boot].concat();

    let began = Instant::now();
    let mut waiting = Vec::new();
    for _ in 0..MAX_PENDING_HANDSHAKES {
        let mut stream: Stream =
            Box::new(listed.listener().credentials.dial(&address, None).await.unwrap());
        send(&mut stream, &request).await;
        waiting.push(stream);
    }
    let _admitted = listed.presence.open_stream(&member.me).await.unwrap();

    // The oldest is closed without a response, unless a slow machine has used up its wait.
    if began.elapsed() < FEED_LAG {
        assert!(waiting[0].read_u8().await.is_err());
    }
    assert!(incoming.recv().await.is_some() && incoming.is_empty());
}

#[tokio::test]
async fn keys_and_streams_survive_the_expiry_of_all_leases() {
    let store = MemoryBackend::isolated();
    let (late, early) = pair(&store, store_keys(), store_keys()).await;
    let mut ends = connect(&late, &early).await;

    let faults = store.faults(&cluster(), &late.registration.scope);
    faults.evict(&late.me.name);
    faults.evict(&early.me.name);
    early.receives(|event| *event == Event::Evicted).await;

    let calls = Arc::clone(&early.calls);
    let early = Member::join_with(calls, &store, join_request(2), Some(store_keys()), TTL).await;

    exchange(&mut ends).await;
    connect(&late, &early).await;
}

#[tokio::test]
async fn streams_in_both_directions_end_a_lease_period_after_a_member_is_gone() {
    let store = MemoryBackend::isolated();
    let calls = Arc::new(Calls::new("store"));
    let ttl = Duration::from_millis(50);
    let remaining =
        Member::join_with(calls, &store, join_request(1), Some(store_keys()), ttl).await;
    let gone = Member::join(&store, 2, Some(store_keys())).await;

    let (_its_outbound, inbound) = connect(&gone, &remaining).await;
    let (outbound, _its_inbound) = connect(&remaining, &gone).await;
    gone.presence.leave().await.unwrap();

    for mut stream in [inbound, outbound] {
        let error = timeout(WITHIN, stream.read_u8()).await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), "the store no longer lists the other member");
        assert!(stream.write_u8(0).await.is_err());
    }
}

#[tokio::test]
async fn key_changes_only_the_stored_version_and_is_hidden_from_other_members() {
    let store = MemoryBackend::isolated();
    let (with_file, trusting) = pair(&store, config(Some(1)), store_keys()).await;
    let without_calls = Member::join(&store, 3, None).await;
    let given = join_request(0).metadata;

    assert_eq!(
        with_file.registration.metadata,
        MemberMetadata { version: "1.2 expel:yes".to_owned(), ..given.clone() }
    );

    let stored = trusting.registration.metadata.clone();
    assert!(stored.version.starts_with("1.2 x25519:"), "{stored:?}");
    assert_eq!(MemberMetadata { version: given.version.clone(), ..stored }, given);

    for observer in [with_file, without_calls] {
        let is_unchanged = |event: &Event| matches!(event, Event::MemberUp(it) if it.id == trusting.me && *it.metadata == given);
        observer.receives(is_unchanged).await;
    }
}

#[tokio::test]
async fn backend_that_cannot_publish_keys_refuses_to_trust_the_store() {
    let error = Calls::new("store").open(Some(&store_keys()), &cluster(), &[]).await.unwrap_err();
    assert!(error.to_string().contains("set `calls_key`"), "{error}");
}

#[tokio::test]
async fn watch_stream_ends_with_the_session_and_a_redial_shows_why() {
    let store = MemoryBackend::isolated();
    let watched = Member::join(&store, 1, Some(config(None).trust_store())).await;
    let member = Member::join(&store, 2, Some(config(None).trust_store())).await;
    let caller = caller_that_lists(&member, &watched);
    let dial = async |at: &Member| caller.watch(&at.address().to_string(), watched.me.boot).await;

    let roster = caller_that_lists(&watched, &member).roster;
    let session = watched.listener().callees.accept_watchers(watched.me.boot, roster);
    let mut stream = dial(&watched).await.unwrap();

    drop(session);
    assert_eq!(stream.read_u8().await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    assert_eq!(dial(&watched).await.unwrap_err().kind(), io::ErrorKind::NotFound);

    // A process that reuses the address has another key pair.
    assert_eq!(dial(&member).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn request_for_quorum_probes_turns_expulsions_off() {
    let member = Member::join(&MemoryBackend::isolated(), 1, Some(config(None))).await;
    let (_, view) = lock(&member.calls.rosters).values().next().cloned().unwrap();

    member.presence.probe_all(true);
    assert!(view.borrow().uses_quorum);
}
