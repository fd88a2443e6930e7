//! Random faults of the store and its network.

use std::time::Duration;

use crate::{
    store::{Route, Server, TTL},
    virtual_time::{SECOND, pass, trace},
};

pub(crate) const MEMBERS: [&str; 3] = ["m0", "m1", "m2"];
/// The time for which a run has faults.
pub(crate) const DURATION: Duration = Duration::from_secs(40);

/// Injects overlapping faults for [`DURATION`], and then heals everything.
pub(crate) async fn inject(server: &Server, loses_data: bool) {
    server.state().page_limit = Some(2 + server.below(8));

    tokio::select! {
        biased;
        () = pass(DURATION) => {}
        _ = futures_util::future::join_all(MEMBERS.map(|member| disturb_route(server, member))) => {}
        () = disturb_server(server) => {}
        () = trim_log(server) => {}
        () = lose_data(server), if loses_data => {}
    }

    server.state().heal();
}

async fn disturb_route(server: &Server, member: &str) {
    loop {
        pass(server.up_to(TTL)).await;

        let mut route = Route::default();
        for _ in 0..=server.below(3) {
            match server.below(10) {
                0 => route.lost_requests = 100,
                1 => route.lost_replies = 100,
                2 => route.lost_replies = 15,
                3 => route.resets = 15,
                4 => route.late_requests = 15,
                5 => route.jitter = server.up_to(SECOND),
                6 => route.reply_delay = server.up_to(SECOND * 2),
                7 => route.cannot_reconnect = true,
                _ => route.feed_delay = server.up_to(SECOND * 3),
            }
        }

        let duration = server.up_to(TTL * 2);
        trace(format_args!("{member} for {duration:?}: {route:?}"));
        *server.state().route(member) = route;
        pass(duration).await;
        *server.state().route(member) = Route::default();
    }
}

async fn disturb_server(server: &Server) {
    loop {
        pass(server.up_to(DURATION)).await;
        match server.below(3) {
            0 => server.state().restart(),
            1 => server.state().is_down = true,
            _ => server.state().is_full = true,
        }

        pass(server.up_to(TTL * 3 / 2)).await;
        server.state().is_down = false;
        server.state().is_full = false;
    }
}

async fn trim_log(server: &Server) {
    loop {
        pass(server.up_to(TTL)).await;

        // If a member's last entry is trimmed and its witness overwritten, the store has no evidence of a rollback left.
        let data = &mut server.state().data;
        if !data.has_unnoticed_loss {
            data.trim();
        }
    }
}

async fn lose_data(server: &Server) {
    loop {
        pass(SECOND + server.up_to(DURATION / 2)).await;
        server.state().back_up();

        // A short rollback is the hardest to detect, because few members have seen the lost entries.
        let longest = if server.chance(70) { SECOND / 2 } else { TTL };
        pass(server.up_to(longest)).await;
        if server.chance(10) { server.wipe() } else { server.roll_back() }
    }
}

/// Undoes one write and makes others at once, so that the length of the log does not reveal the loss.
pub(crate) async fn rewrite_log(server: &Server) {
    pass(SECOND + server.up_to(DURATION)).await;
    server.state().back_up();
    server.write_anonymously("key-0");

    pass(SECOND / 500 + server.up_to(SECOND / 5)).await;
    server.roll_back();
    for _ in 0..3 {
        server.write_anonymously(if server.chance(50) { "key-0" } else { "key-1" });
    }
}
