//! Cases for the rows of sharded entities.

use std::{num::NonZeroU16, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use pogo_core::{
    id::{Kind, Scope},
    membership::{
        MembershipError,
        rows::{
            Contents, DueQuery, Expected, Home, PageQuery, RESPONSE_BYTES, RowChange, RowCommit,
            RowRequest, RowStatus, Tag,
        },
    },
    record::Stage,
    time::WallTime,
};

use crate::{
    case_environment::{World, new_boot, random},
    failure::{Outcome, ensure},
    member::Member,
};

const ID: &str = "cart/zoë";

fn home(kind: &str, shards: u16) -> Outcome<Home> {
    Ok(Home { kind: Kind::new(kind)?, shards: NonZeroU16::new(shards).unwrap_or(NonZeroU16::MIN) })
}

/// Joins two members, and shards the kinds `cart` and `carts`.
async fn sharded_pair(world: &World) -> Outcome<[Member; 2]> {
    let [one, two] = world.members(["one", "two"]).await?;
    one.homes(vec![home("cart", 256)?, home("carts", 8)?]).await?;
    Ok([one, two])
}

fn write_with(status: RowStatus, value: Option<&[u8]>) -> RowChange {
    let value = value.map(Bytes::copy_from_slice);
    RowChange::Write { tag: Tag(random()), status, value, notes: Bytes::from_static(b"notes") }
}

fn write(value: &[u8]) -> RowChange {
    write_with(RowStatus::default(), Some(value))
}

fn delete() -> RowChange {
    RowChange::Delete(Tag(random()))
}

pub(crate) async fn kind_keeps_its_first_home(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let mut finished = world.record(&one, b"spec");
    finished.stamp.stage = Stage::Done;
    one.writes("spec/cart/finished", &finished).await?;
    one.writes("spec/cart/stopped", &world.tombstone(&one)).await?;
    one.writes("spec/carts/live", &world.record(&one, b"spec")).await?;

    let expected = [home("cart", 8)?];
    let homes = one.homes(vec![home("cart", 8)?, home("carts", 8)?]).await?;
    ensure!(homes == expected, "only `carts` has a live child, but the homes are {homes:?}");
    ensure!(two.homes(Vec::new()).await?.is_empty(), "a refused request stores a home");

    one.homes(expected.to_vec()).await?;
    for wishes in [vec![home("cart", 16)?], Vec::new()] {
        let homes = two.homes(wishes).await?;
        ensure!(homes == expected, "another member sees the homes {homes:?}");
    }

    let insert = one.prepare("carts/a", write(b"a")).await?;
    ensure!(!one.commit(insert).await?, "a kind of children gets a row");
    Ok(())
}

pub(crate) async fn row_comes_back_unchanged_in_its_scope(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;
    let value: Bytes = (0..=u8::MAX).collect();
    one.changes(ID, write(&value)).await?;

    let tag = Tag(u64::MAX);
    let due = Some(WallTime::from_millis(1 << 50));
    let status = RowStatus { due, flags: u16::MAX, strikes: u8::MAX };
    let notes = Bytes::from_static(b"\0\xff");
    one.changes(ID, RowChange::Write { tag, status, value: None, notes: notes.clone() }).await?;

    let row = two.load(ID).await?;
    let has_head = row.expected == Expected::Tag(tag) && row.status == status;
    ensure!(has_head && row.contents == Some(Contents { value, notes }), "the row is {row:?}");

    let mut join = world.joining("other", new_boot())?;
    join.scope = Scope::new("other")?;
    let outsider = world.join_with(join).await?;
    ensure!(outsider.homes(Vec::new()).await?.is_empty(), "another scope has the homes");
    ensure!(outsider.load(ID).await?.contents.is_none(), "another scope has the row");
    Ok(())
}

pub(crate) async fn commit_requires_the_loaded_tag(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;

    for change in [write(b"created"), write(b"changed"), delete(), write(b"created again")] {
        let gate = two.prepare(ID, RowChange::Confirm).await?;
        ensure!(two.commit(gate.clone()).await?, "a current run fails the gate");
        one.changes(ID, change).await?;
        let row = one.load(ID).await?;

        for change in [RowChange::Confirm, write(b"stale"), delete()] {
            let stale = RowCommit { change, hold: Some(Duration::from_secs(70)), ..gate.clone() };
            ensure!(!two.commit(stale.clone()).await?, "a stale run commits {stale:?}");
        }
        ensure!(one.load(ID).await? == row, "a refused commit changes {row:?}");
    }
    Ok(())
}

pub(crate) async fn racing_batches_have_one_winner_for_each_row(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;
    let ids: Vec<_> = (0..20).map(|it| format!("cart/{it}")).collect();

    for _round in ["insert", "update"] {
        let ours = try_join_all(ids.iter().map(|id| one.prepare(id, write(b"one")))).await?;
        let reversed = ours.iter().rev();
        let theirs = reversed.map(|it| RowCommit { change: write(b"two"), ..it.clone() }).collect();
        one.changes("cart/2", write(b"earlier")).await?;

        let (ours, theirs) = tokio::try_join!(one.commit_all(ours), two.commit_all(theirs))?;
        ensure!([ours.len(), theirs.len()] == [ids.len(); 2], "a batch lacks outcomes");

        for (id, outcomes) in ids.iter().zip(ours.into_iter().zip(theirs.into_iter().rev())) {
            let value = one.load(id).await?.contents.unwrap_or_default().value;
            let is_true = outcomes == (value == "one", value == "two");
            ensure!(
                is_true && !value.is_empty(),
                "{id} is {value:?} after the outcomes {outcomes:?}"
            );
        }
    }
    Ok(())
}

pub(crate) async fn slow_insert_fails_after_a_deletion_and_its_purge(world: &World) -> Outcome {
    let [slow, fast] = sharded_pair(world).await?;
    let insert = slow.prepare(ID, write(b"slow")).await?;

    // The tombstone gets the epoch of its write, although its run has loaded the row earlier.
    let deletion = fast.prepare(ID, delete()).await?;
    fast.row_request(RowRequest::Purge).await??;
    let later_insert = slow.prepare(ID, write(b"slow")).await?;
    ensure!(fast.commit(deletion).await?, "a purge without tombstones blocks an insert");
    ensure!(!slow.commit(insert.clone()).await?, "an insert replaces a tombstone");

    fast.row_request(RowRequest::Purge).await??;
    for insert in [insert, later_insert] {
        ensure!(!slow.commit(insert).await?, "an insert passes a purged tombstone");
    }

    let row = slow.load(ID).await?;
    ensure!(matches!(row.expected, Expected::Missing(_)), "a purge leaves {row:?}");
    for change in [write(b"secret"), delete(), write_with(RowStatus::default(), None)] {
        slow.changes(ID, change).await?;
    }

    fast.row_request(RowRequest::Purge).await??;
    let value = slow.load(ID).await?.contents.map(|it| it.value);
    ensure!(value == Some(Bytes::new()), "a row that has replaced its tombstone has {value:?}");
    Ok(())
}

pub(crate) async fn holds_and_commits_end_with_their_session(world: &World) -> Outcome {
    const LONG: Duration = Duration::from_secs(3600);
    let [holder, other] = sharded_pair(world).await?;
    let is_held = async |member: &Member| member.load(ID).await.map(|it| it.held_for.is_some());

    holder.commit(RowCommit { hold: Some(LONG), ..holder.prepare(ID, delete()).await? }).await?;
    holder.changes(ID, write(b"a")).await?;
    ensure!(is_held(&other).await?, "a hold does not survive a write");
    ensure!(!is_held(&holder).await?, "a session waits for its own hold");

    let gate = holder.prepare(ID, RowChange::Confirm).await?;
    for time in [Duration::ZERO, LONG] {
        let is_applied = holder.commit(RowCommit { hold: Some(time), ..gate.clone() }).await?;
        ensure!(is_applied, "a hold changes the tag");
        ensure!(is_held(&other).await? != time.is_zero(), "a hold of {time:?} has no effect");
    }

    holder.leave().await?;
    ensure!(!is_held(&other).await?, "a hold outlives its session");
    let late = holder.row_request(RowRequest::Commit(vec![gate])).await?;
    ensure!(matches!(late, Err(MembershipError::SessionEnded)), "an ended session gets {late:?}");
    Ok(())
}

/// Inserts the rows that the cases for queries share.
async fn insert_samples(member: &Member) -> Outcome {
    for (id, shard, due, flags) in [
        ("cart/B", 255, Some(20), 0),
        ("cart/a", 9, Some(20), 1),
        ("cart/a%", 9, None, 6),
        ("cart/ab", 8, Some(10), 0),
        ("cart/aë", 9, Some(0), 0),
        ("cart/deleted", 9, Some(10), 7),
        ("cart/late", 9, Some(21), 0),
        ("carts/a", 0, Some(10), 7),
    ] {
        let status = RowStatus { due: due.map(WallTime::from_millis), flags, strikes: 0 };
        let insert = member.prepare(id, write_with(status, Some(id.as_bytes()))).await?;
        member.commit(RowCommit { shard, ..insert }).await?;
    }
    member.changes("cart/deleted", delete()).await
}

pub(crate) async fn due_rows_are_found_in_order_with_their_tags(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;
    insert_samples(&one).await?;

    let until = WallTime::from_millis(20);
    let kind = Kind::new("cart")?;
    let all = DueQuery { kind, shards: vec![255, 0, 9], until, after: None, limit: 10 };
    let queries = vec![
        DueQuery { shards: Vec::new(), ..all.clone() },
        DueQuery { limit: 2, ..all.clone() },
        DueQuery { after: Some((until, "cart/B".parse()?)), ..all.clone() },
        DueQuery { kind: Kind::new("carts")?, ..all.clone() },
    ];
    let results = two.due(queries).await?;

    let ids: Vec<Vec<_>> =
        results.iter().map(|it| it.iter().map(|it| it.id.as_str()).collect()).collect();
    let expected = [vec![], vec!["cart/aë", "cart/B"], vec!["cart/a"], vec!["carts/a"]];
    ensure!(ids == expected, "the due rows are {ids:?}");

    for head in results.concat() {
        let row = two.load(head.id.as_str()).await?;
        let is_current = row.expected == Expected::Tag(head.tag) && row.status == head.status;
        ensure!(is_current, "{head:?} is due, but the row is {row:?}");
    }

    let status = RowStatus { due: Some(WallTime::from_millis(5)), ..RowStatus::default() };
    for number in 0..12 {
        one.changes(&format!("cart/{number}"), write_with(status, None)).await?;
    }
    let skewed =
        two.due(vec![DueQuery { shards: (0..256).collect(), limit: 13, ..all }]).await?.concat();
    let found = skewed.iter().filter(|it| it.status == status).count();
    ensure!(found == 12, "later rows overtake those of a crowded shard: {skewed:?}");
    Ok(())
}

pub(crate) async fn pages_of_rows_are_ordered_and_filtered(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;
    insert_samples(&one).await?;

    let all = PageQuery::new(Kind::new("cart")?, 10);
    let prefixed = |prefix: &str| PageQuery { prefix: prefix.to_owned(), ..all.clone() };
    for (query, expected) in [
        (all.clone(), "B a a% ab aë late"),
        (PageQuery { after: Some("cart/a".parse()?), limit: 2, ..all.clone() }, "a% ab"),
        (PageQuery { after: Some("cart/A".parse()?), ..prefixed("cart/a") }, "a a% ab aë"),
        (prefixed("cart/a%"), "a%"),
        (prefixed("cart/\0"), ""),
        (PageQuery { flags: 3, with_values: false, ..all.clone() }, "a a%"),
        (PageQuery { shards: Some(vec![8]), ..all.clone() }, "ab"),
    ] {
        let page = two.page(query.clone()).await?;
        let names: Vec<_> =
            page.iter().map(|(it, _)| it.id.as_str().trim_start_matches("cart/")).collect();
        ensure!(names.join(" ") == expected, "{query:?} yields {names:?}");

        for (head, Contents { value, notes }) in &page {
            let expected = if query.with_values { head.id.as_str() } else { "" };
            ensure!(value == expected && notes == "notes", "{head:?} has {value:?} and {notes:?}");
        }
    }
    Ok(())
}

pub(crate) async fn response_with_large_rows_ends_early(world: &World) -> Outcome {
    let [one, _two] = sharded_pair(world).await?;
    let ids = ["cart/a", "cart/b", "cart/c", "cart/d", "cart/e"];
    for id in ids {
        one.changes(id, write(&vec![7; RESPONSE_BYTES / 4])).await?;
    }

    let loaded = one.load_all(&ids).await?.len();
    let listed = one.page(PageQuery::new(Kind::new("cart")?, 10)).await?.len();
    ensure!(
        [loaded, listed] == [4; 2],
        "a load has {loaded} rows and a page {listed}, instead of 4"
    );
    Ok(())
}
