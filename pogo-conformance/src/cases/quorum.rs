//! Cases for quorum reads, quorum writes and peer probes (R17).

use std::num::NonZeroU32;

use pogo_core::{membership::PutOutcome, record::Key, time::Timestamp};

use crate::{
    case_environment::{World, put},
    failure::{Outcome, ensure},
    member::Member,
};

/// The majority of three members.
pub(crate) const MAJORITY: NonZeroU32 = NonZeroU32::MIN.saturating_add(1);

pub(crate) async fn only_a_majority_serves_quorum_requests(world: &World) -> Outcome {
    let [one, two, three] = world.members(["one", "two", "three"]).await?;
    let keys = [Key::new("spec/a")];
    world.cut_off(&three).await?;

    let record = world.record(&one, b"majority");
    let write = async || {
        let request = one.records.put_to_quorum(vec![put("spec/a", record.clone())], MAJORITY);
        Ok(world.attempt(request).await?.filter(|outcomes| *outcomes == [PutOutcome::Applied]))
    };
    world.eventually("the majority writes", write).await?;

    let read = async || world.attempt(two.records.get_from_quorum(&keys, MAJORITY)).await;
    let read = world.eventually("the majority reads", read).await?;
    ensure!(read == [Some(record)], "a quorum read misses a quorum write: {read:?}");

    // The minority must also refuse once it considers itself the whole cluster.
    three.sees("its isolation", |it| it.members.len() == 1 || it.is_degraded()).await?;
    let batch = vec![put("spec/b", world.record(&three, b"minority"))];
    let (read, written) = tokio::try_join!(
        world.attempt(three.records.get_from_quorum(&keys, MAJORITY)),
        world.attempt(three.records.put_to_quorum(batch, MAJORITY)),
    )?;
    ensure!(read.is_none(), "a minority serves a quorum read: {read:?}");
    ensure!(
        written.is_none_or(|outcomes| outcomes == [PutOutcome::Ambiguous]),
        "a minority acknowledges a quorum write"
    );
    Ok(())
}

pub(crate) async fn quorum_of_one_reads_the_local_replica(world: &World) -> Outcome {
    let [one, two, _three] = world.members(["one", "two", "three"]).await?;
    let record = world.record(&one, b"value");
    one.writes("spec/a", &record).await?;
    two.sees_record("spec/a", &record).await?;

    world.cut_off(&two).await?;
    let keys = [Key::new("spec/a")];
    let read = world.attempt(two.records.get_from_quorum(&keys, NonZeroU32::MIN)).await?;
    ensure!(read == Some(vec![Some(record)]), "a quorum of one reads {read:?}");
    Ok(())
}

fn last_contact(member: &Member, peer: &Member) -> Option<Timestamp> {
    let contacts = member.presence.contacts();
    contacts.into_iter().find_map(|(boot, sent)| (boot == peer.me.boot).then_some(sent))
}

pub(crate) async fn contacts_advance_only_while_peers_respond(world: &World) -> Outcome {
    let [one, two, three] = world.members(["one", "two", "three"]).await?;
    let contacts = || [&two, &three].map(|peer| last_contact(&one, peer));
    one.presence.probe_all(true);

    for _ in 0..2 {
        let since = Some(world.now());
        let have_responded = async || Ok(contacts().iter().all(|sent| *sent > since).then_some(()));
        world.eventually("every peer acknowledges a new probe", have_responded).await?;
    }

    world.cut_off(&one).await?;
    let isolated_at = Some(world.now());
    let have_stopped = || contacts().iter().all(|sent| *sent <= isolated_at);
    world
        .holds_throughout(world.detection(), "an isolated member has no new contact", have_stopped)
        .await
}
