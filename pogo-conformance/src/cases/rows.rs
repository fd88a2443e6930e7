//! Cases for the rows of sharded entities.

use std::{num::NonZeroU16, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use pogo_core::{
    id::{Kind, Scope},
    membership::{
        MembershipError,
        rows::{
            Census, Contents, DueQuery, Expected, Home, PageQuery, RESPONSE_BYTES, RowChange,
            RowCommit, RowRequest, RowStatus, Tag,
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
const FORK: &str = "cart@fork/0/0";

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

pub(crate) async fn seizure_fences_only_the_first_row(world: &World) -> Outcome {
    let [run, operator] = sharded_pair(world).await?;
    insert_samples(&run).await?;
    let ids = ["cart/a", "cart/B"];
    let mut expected = run.load_all(&ids).await?;
    let stale = run.prepare("cart/a", write(b"stale")).await?;

    let tag = Tag(random());
    expected.iter_mut().take(1).for_each(|it| it.expected = Expected::Tag(tag));
    let seized = operator.seize(&ids, tag).await?;
    ensure!(seized == expected, "a seizure returns {seized:?} instead of {expected:?}");
    ensure!(!run.commit(stale.clone()).await?, "a run commits after the seizure of its row");

    let edit = RowCommit { expected: Expected::Tag(tag), change: write(b"edited"), ..stale };
    ensure!(operator.commit(edit).await?, "a commit with the tag of the seizure is refused");

    for id in ["cart/deleted", "cart/missing"] {
        let before = run.load(id).await?;
        let seized = operator.seize(&[id], Tag(random())).await?;
        ensure!(
            seized == [before] && seized == [run.load(id).await?],
            "a seizure changes {id} to {seized:?}"
        );
    }
    Ok(())
}

pub(crate) async fn closed_kind_accepts_only_imports(world: &World) -> Outcome {
    let [run, restore] = sharded_pair(world).await?;
    run.changes(ID, write(b"old")).await?;
    let are_closed = async || -> Outcome<Vec<bool>> {
        let rows = run.load_all(&[ID, "cart/missing", "carts/a"]).await?;
        Ok(rows.iter().map(|it| it.is_closed).collect())
    };

    restore.close_kinds(&["cart"]).await?;
    let closed = are_closed().await?;
    ensure!(closed == [true, true, false], "only `cart` is closed, but loads report {closed:?}");
    run.changes("carts/a", write(b"open")).await?;

    for id in [ID, "cart/new"] {
        for change in [RowChange::Confirm, write(b"refused"), delete()] {
            let commit = run.prepare(id, change).await?;
            ensure!(!run.commit(commit.clone()).await?, "a closed kind accepts {commit:?}");
        }

        let import = restore.prepare(id, write(b"imported")).await?;
        ensure!(restore.import(import.clone()).await?, "the import of {id} is refused");
        let stale = RowCommit { change: write(b"stale"), ..import };
        ensure!(!restore.import(stale).await?, "an import ignores the tag of {id}");
        let value = run.load(id).await?.contents.unwrap_or_default().value;
        ensure!(value == "imported", "{id} is {value:?} after its import");
    }

    for (kinds, expected) in [(&["carts"][..], [false, false, true]), (&[], [false; 3])] {
        restore.close_kinds(kinds).await?;
        let closed = are_closed().await?;
        ensure!(closed == expected, "{kinds:?} are closed, but loads report {closed:?}");
        run.changes(ID, write(b"open")).await?;
    }
    Ok(())
}

/// Inserts a row of the kind `cart` that retains a state, and is not an entity.
async fn insert_fork(member: &Member) -> Outcome {
    let status = RowStatus { flags: 8, ..RowStatus::default() };
    let insert = member.prepare(ID, write_with(status, Some(b"retained"))).await?;
    let fork = RowCommit { id: FORK.parse()?, shard: 256, ..insert };
    ensure!(member.commit(fork).await?, "the row of a fork is refused");
    Ok(())
}

pub(crate) async fn census_counts_entities_flags_and_overdue_rows(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;
    insert_samples(&one).await?;
    insert_fork(&one).await?;
    one.changes("cart/vacant", write(b"")).await?;
    one.changes("cart/b", write_with(RowStatus { flags: 1, ..RowStatus::default() }, Some(b"b")))
        .await?;
    one.close_kinds(&["carts"]).await?;

    // Only `cart/B` and `cart/ab` are overdue.
    let flagged = vec![(1, 2), (6, 1), (8, 1)];
    let expected = [
        Census { home: home("cart", 256)?, is_closed: false, rows: 7, flagged, overdue: 2 },
        Census {
            home: home("carts", 8)?,
            is_closed: true,
            rows: 1,
            flagged: vec![(7, 1)],
            overdue: 0,
        },
    ];
    let census = two.census(WallTime::from_millis(21)).await?;
    ensure!(census == expected, "the census is {census:?} instead of {expected:?}");
    Ok(())
}

pub(crate) async fn home_is_removed_only_after_its_rows_are_erased(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;
    insert_samples(&one).await?;
    insert_fork(&one).await?;
    let homes = two.remove_home("cart").await?;
    ensure!(homes.len() == 2, "`cart` has rows, but the homes are {homes:?}");

    let mut erased = 0;
    while let count @ 1.. = two.erase("cart").await? {
        erased += count;
        ensure!(erased <= 8, "{erased} of 8 rows are erased");
    }
    ensure!(erased == 8, "{erased} of 8 rows are erased");
    for row in one.load_all(&["cart/a", "cart/deleted", FORK]).await? {
        ensure!(matches!(row.expected, Expected::Missing(_)), "an erasure leaves {row:?}");
    }
    ensure!(one.load("carts/a").await?.contents.is_some(), "an erasure affects another kind");

    let late = one.prepare(ID, write(b"late")).await?;
    let homes = two.remove_home("cart").await?;
    ensure!(homes == [home("carts", 8)?], "`cart` is removed, but the homes are {homes:?}");
    ensure!(!one.commit(late).await?, "a kind without a home gets a row");

    let homes = one.homes(vec![home("cart", 16)?]).await?;
    ensure!(homes.contains(&home("cart", 16)?), "a removed kind cannot get a new home: {homes:?}");
    Ok(())
}

pub(crate) async fn dump_has_homes_rows_and_records_of_one_instant(world: &World) -> Outcome {
    let [one, two] = sharded_pair(world).await?;
    insert_samples(&one).await?;
    // With this row, a typical backend needs more than one page for the rows.
    one.changes("cart/large", write(&vec![7; RESPONSE_BYTES / 4])).await?;

    let mut homes = Vec::new();
    let mut rows = Vec::new();
    let mut record = None;
    let mut cursor = None;
    for version in 0..=u8::MAX {
        // The record and the row have the same value whenever a page is read.
        one.writes("state/a", &world.record(&one, &[version])).await?;
        one.changes(ID, write(&[version])).await?;

        let page = two.bounded("dump", two.records.dump(cursor.take(), None)).await??;
        homes.extend(page.homes);
        rows.extend(page.rows);
        let stored = page.records.into_iter().rfind(|(key, _)| key.as_str() == "state/a");
        record = stored.map_or(record, |(_, it)| it);

        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    ensure!(cursor.is_none(), "the dump never ends");
    ensure!(homes == [home("cart", 256)?, home("carts", 8)?], "the dump has the homes {homes:?}");

    let ids: Vec<_> = rows.iter().map(|(head, _)| head.id.as_str()).collect();
    let expected = "cart/B cart/a cart/a% cart/ab cart/aë cart/large cart/late cart/zoë carts/a";
    ensure!(ids.join(" ") == expected, "the dump has the rows {ids:?}");

    let recorded = record.and_then(|it| it.value);
    for (head, contents) in rows {
        if head.id.as_str() == ID {
            let is_same = recorded.as_ref() == Some(&contents.value);
            ensure!(
                is_same,
                "the dump is not of one instant: it has {recorded:?} and {contents:?}"
            );
        } else {
            let row = two.load(head.id.as_str()).await?;
            let has_head = row.expected == Expected::Tag(head.tag) && row.status == head.status;
            ensure!(has_head && row.contents == Some(contents), "the dump changes {head:?}");
        }
    }
    Ok(())
}
