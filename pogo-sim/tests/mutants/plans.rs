//! Plans that expose individual mutants. The test adds the seed.

/// A child is terminated while a member is isolated for longer than tombstone garbage collection
/// takes.
pub(super) const LONG_AWAY: &str = "\
set backend=gossip
0 boot m0
0 boot m1
0 boot m2
2000 start m0 c0,c1,c2,c3,c4,c5 start=20ms stop=5ms
6000 cut m2
12000 terminate m0 c0
12000 terminate m1 c1
1250000 heal
";

/// A store is restored under its old id, with a higher revision, and without a child that was accepted since.
pub(super) const RESTORED_ABOVE: &str = "\
set backend=store
0 boot m0
0 boot m1
0 boot m2
2000 start m0 c0,c1,c2 start=20ms stop=5ms
6000 store back-up
7000 start m1 c3 start=20ms stop=5ms
12000 store restore-above
30000 heal
";

/// The member that runs a temporary child crashes.
pub(super) const TEMPORARY_CRASH: &str = "\
0 boot m0
0 boot m1
0 boot m2
2000 start m0 c0,c1,c2 start=20ms then=end:60000ms stop=5ms restart=temporary
4000 crash m0 silent
14000 boot m0
16000 crash m1 noticed
20000 boot m1
22000 crash m2 noticed
24000 boot m2
30000 heal
";

/// A new member is paused just as children are released to it. A third member takes them over, then
/// crashes after the new member has been cordoned.
pub(super) const RELEASE_NOT_TAKEN: &str = "\
set handover-timeout=1000ms
0 boot m0
2000 start m0 c0,c1,c2,c3,c4,c5,c6,c7,c8,c9,c10,c11,c12,c13,c14,c15,c16,c17,c18,c19 start=20ms stop=400ms grace=3000ms
6000 boot m1
6300 pause m1 4000ms
6350 boot m2
14000 cordon m0 m1
16000 crash m2 noticed
30000 heal
";

/// Locks are deleted while every member misses watch events.
pub(super) const CLAIM_GONE_IN_A_GAP: &str = "\
set backend=store
set mode=strict
0 boot m0
0 boot m1
0 boot m2
3000 start m0 c0,c1,c2 start=20ms stop=5ms
8000 store unclaim c0
8000 store unclaim c1
8000 store gap m0
8000 store gap m1
8000 store gap m2
20000 heal
";

/// A member restarts under its old name before a peer has learned of its crash.
pub(super) const NAMESAKE_IN_A_GAP: &str = "\
set backend=store
set lease-ttl=2000ms
set detection=3000ms
0 boot m0
0 boot m1
0 boot m2
3000 start m0 c0,c1,c2,c3,c4,c5 start=20ms stop=5ms
8000 store stale m0 6000ms
8000 crash m1 silent
8500 boot m1
13000 store gap m0
20000 heal
";

/// A voter returns with an empty disk, and reaches only a voter that has missed checkpoints.
pub(super) const LOST_DISK: &str = "\
set backend=gossip
set detection=1000ms
set mode=quorum:2
set quorum=2
set disks=true
0 boot m0
0 boot m1
0 boot m2
2000 start m0 c0 start=20ms stop=5ms
3000 checkpoint c0 500ms
5000 crash m2 noticed
15000 crash m0 noticed
15000 crash m1 noticed
15000 empty-disk m1
16000 boot m1
16000 boot m2
35000 boot m0
";

/// A new member starts from an image of a voter, and reaches only a voter that has missed checkpoints.
pub(super) const CLONED_DISK: &str = "\
set backend=gossip
set detection=1000ms
set mode=quorum:2
set quorum=2
set disks=true
0 boot m0
0 boot m1
0 boot m2
2000 start m0 c0 start=20ms stop=5ms
3000 checkpoint c0 500ms
5000 clone-disk m1 m3
5000 crash m2 noticed
15000 crash m0 noticed
15000 crash m1 noticed
16000 boot m2
16000 boot m3
35000 boot m0
";
