//! The Lua scripts that Redis executes atomically. Each is prefixed with `common.lua`.

use std::sync::LazyLock;

use redis::Script;

macro_rules! scripts {
    ($($(#[$doc:meta])* $name:ident: $($file:literal)+,)*) => {
        $(
            $(#[$doc])*
            pub(crate) static $name: LazyLock<Script> = LazyLock::new(|| {
                Script::new(concat!(include_str!("scripts/common.lua"), $(include_str!($file)),+))
            });
        )*
    };
}

scripts! {
    /// Renews a lease.
    RENEW_LEASE: "scripts/members.lua" "scripts/old_entries.lua" "scripts/renew_lease.lua",
    /// Looks up the holder of a member name.
    LOOKUP_MEMBER: "scripts/members.lua" "scripts/older_data.lua" "scripts/lookup_member.lua",
    /// Registers a member under a free name.
    JOIN: "scripts/members.lua" "scripts/older_data.lua" "scripts/join.lua",
    /// Registers a member's new connection, fencing its older ones.
    REGISTER_CONNECTION: "scripts/register_connection.lua",
    /// Updates a member's status, or removes the member when it leaves.
    SET_STATUS: "scripts/members.lua" "scripts/set_status.lua",
    /// Ends another member's session.
    EXPEL: "scripts/members.lua" "scripts/expel.lua",
    /// Raises a member's hold counter.
    RAISE_HOLD: "scripts/holds.lua" "scripts/raise_hold.lua",
    /// Ends the session of another member whose hold has lapsed.
    EXPEL_UNLESS_RENEWED: "scripts/members.lua" "scripts/holds.lua" "scripts/expel_unless_renewed.lua",
    /// Appends to a member's log of owned records.
    PUBLISH: "scripts/publish.lua",
    /// Writes shared records.
    PUT: "scripts/index.lua" "scripts/put.lua",
    /// Reads a page of shared records for a snapshot.
    SCAN: "scripts/index.lua" "scripts/scan.lua",
    /// Reads the shared records that the log names, for a dump.
    REREAD: "scripts/reread.lua",
    /// Reads the stamps of shared records.
    READ_STAMPS: "scripts/index.lua" "scripts/read_stamps.lua",
    /// Acquires claims.
    ACQUIRE: "scripts/members.lua" "scripts/acquire.lua",
    /// Garbage-collects shared records.
    COLLECT: "scripts/index.lua" "scripts/collect.lua",
    /// Releases claims.
    RELEASE: "scripts/members.lua" "scripts/release.lua",
    /// Reads the state needed to detect data loss.
    READ_GENERATION: "scripts/read_generation.lua",
    /// Replaces the nonce that identifies the server to a member.
    PROBE: "scripts/probe.lua",
    /// Reads or changes the number of replicas that writes wait for.
    REQUIRE_REPLICAS: "scripts/require_replicas.lua",
    /// Checks whether the server has restarted since a member last saw it.
    RECOGNIZE_SERVER: "scripts/recognize_server.lua",
    /// Starts a new store generation.
    SET_GENERATION: "scripts/members.lua" "scripts/set_generation.lua",
}
