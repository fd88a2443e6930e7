//! Cases for the assignment of member names and incarnations (R13).

use std::sync::Arc;

use futures_util::future::try_join_all;
use pogo_core::{
    membership::{DownReason, MembershipError, NameChoice},
    time::{Clock, Now, WallTime},
};

use crate::{
    case_environment::{World, member_name, new_boot},
    failure::{Outcome, ensure},
    ground_truth::Fate,
    member::Member,
};

pub(crate) async fn race_for_a_name_has_one_winner(world: &World) -> Outcome {
    let race = async |_racer| {
        let join = world.joining("one", new_boot())?;
        let attempt = async || match world.session(join.clone()).await? {
            Err(MembershipError::NameTaken { .. }) => Ok(Some(None)),
            Err(error) if error.is_retryable() => Ok(None),
            joined => Ok(Some(Some(joined?))),
        };
        world.eventually("the join is decided", attempt).await
    };

    let sessions = try_join_all((0..4).map(race)).await?;
    let winners = sessions.iter().flatten().count();
    ensure!(winners == 1, "{winners} of 4 processes have joined under one name");
    Ok(())
}

pub(crate) async fn suffix_of_a_failed_member_is_reused(world: &World) -> Outcome {
    let joins_as = async |expected: &str| -> Outcome<Member> {
        let mut join = world.joining("one", new_boot())?;
        join.name = NameChoice::Suffixed(member_name("one")?);

        let member = world.join_with(join).await?;
        let name = member.me.name.as_str();
        ensure!(name == expected, "the lowest free name is {expected:?}, not {name:?}");
        Ok(member)
    };

    let first = joins_as("one").await?;
    let second = joins_as("one-2").await?;
    let third = joins_as("one-3").await?;
    for reader in [&first, &third] {
        reader.sees_up(&second).await?;
    }

    let failed = second.crash().await;
    for reader in [&first, &third] {
        reader.sees_down(&failed, DownReason::Failed).await?;
    }
    joins_as("one-2").await.map(drop)
}

/// A clock whose wall time is one minute behind.
#[derive(Debug)]
struct SetBack(Arc<dyn Clock>);

impl Clock for SetBack {
    fn now(&self) -> Now {
        let now = self.0.now();
        Now { wall: WallTime::from_millis(now.wall.as_millis().saturating_sub(60_000)), ..now }
    }
}

pub(crate) async fn incarnation_grows_if_the_clock_goes_back(world: &World) -> Outcome {
    let [one, former] = world.members(["one", "two"]).await?;

    let mut join = world.joining("two", former.me.boot)?;
    join.clock = Arc::new(SetBack(join.clock));
    world.truth.set_fate(&former.me, Fate::Replaced);
    let second = world.join_with(join).await?;

    let before = former.me.incarnation;
    let after = second.me.incarnation;
    ensure!(after > before, "incarnation {after} follows {before}");
    one.sees_up(&second).await
}
