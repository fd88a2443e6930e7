//! Cases for direct reads, with which an entity confirms that its state is current (R38).

use pogo_core::{membership::PutOutcome, record::Key};

use crate::{
    case_environment::{World, put},
    failure::{Outcome, ensure},
    harness::Means,
};

pub(crate) async fn overwritten_record_is_read_at_once(world: &World) -> Outcome {
    let [one, two, three] = world.members(["one", "two", "three"]).await?;
    let keys = ["spec/a", "spec/absent", "spec/a"].map(Key::new);

    for round in 0..20_u8 {
        let record =
            if round % 5 == 4 { world.tombstone(&one) } else { world.record(&one, &[round]) };
        let expected = [Some(record.clone()), None, Some(record.clone())];

        // A late feed exposes reads from a cache, however fast the store is.
        if round == 19 && world.means.contains(&Means::DelayReplies) {
            world.cluster.delay_replies(&two.me.name, world.reply_delay()).await?;
        }
        one.writes("spec/a", &record).await?;

        for reader in [&two, &three, &one] {
            let read = reader.bounded("get", reader.records.get(&keys)).await??;
            ensure!(
                read == expected,
                "{} reads {read:?} after the write of {record:?}",
                reader.me.name
            );
        }
        two.sees_record("spec/a", &record).await?;
    }
    Ok(())
}

pub(crate) async fn isolated_member_cannot_read_or_write(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let old = world.record(&one, b"old");
    one.writes("spec/a", &old).await?;
    two.sees_record("spec/a", &old).await?;
    two.read("spec/a").await?;

    world.cut_off(&two).await?;
    one.writes("spec/a", &world.record(&one, b"new")).await?;

    let keys = [Key::new("spec/a")];
    let batch = vec![put("spec/b", world.record(&two, b"isolated"))];
    let (read, stamps, written) = tokio::join!(
        world.attempt(two.records.get(&keys)),
        world.attempt(two.records.stamps(&keys)),
        world.attempt(two.records.put(batch)),
    );
    let read = read?;
    let stamps = stamps?;
    let written = written?;
    ensure!(read.is_none(), "an isolated member reads the record as {read:?}");
    ensure!(stamps.is_none(), "an isolated member reads the stamps {stamps:?}");
    ensure!(
        written.is_none_or(|outcomes| outcomes == [PutOutcome::Ambiguous]),
        "the write of an isolated member is acknowledged"
    );

    two.sees("that it has lost the store", |model| model.is_degraded() || model.evicted).await
}
