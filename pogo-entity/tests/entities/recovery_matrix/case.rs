//! The dimensions of the matrix.

use pogo_core::random::Rng;

/// A section of the manual, with the kind of loss that it repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Procedure {
    OneEntity,
    OneDisk,
    QuorumWithDisks,
    QuorumWithoutDisks,
    WipedStore,
    RolledBackStore,
    /// A rollback with `accept_lost_rows=yes`.
    AcceptedFailover,
    EverythingOnAStore,
    EverythingOnGossip,
}

impl Procedure {
    const ALL: [Self; 9] = [
        Self::OneEntity,
        Self::OneDisk,
        Self::QuorumWithDisks,
        Self::QuorumWithoutDisks,
        Self::WipedStore,
        Self::RolledBackStore,
        Self::AcceptedFailover,
        Self::EverythingOnAStore,
        Self::EverythingOnGossip,
    ];

    pub(super) const fn has_voters(self) -> bool {
        matches!(
            self,
            Self::OneDisk
                | Self::QuorumWithDisks
                | Self::QuorumWithoutDisks
                | Self::EverythingOnGossip
        )
    }
}

/// Which accounts are sharded. On gossip, those run as children too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Homes {
    Children,
    Rows,
    Both,
}

/// What happens to the member that runs the operator's command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    /// The operator cancels the command.
    Cancellation,
    Crash,
    /// All members crash.
    PowerFailure,
    /// The member is isolated for longer than its lease.
    Isolation,
    /// The store is wiped during the restore of a whole file.
    SecondLoss,
}

#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the dimensions are independent")]
pub(super) struct Case {
    pub(super) seed: u64,
    pub(super) procedure: Procedure,
    pub(super) homes: Homes,
    /// The fault, and the number of responses that the command has awaited before it.
    pub(super) interruption: Option<(Interruption, usize)>,
    /// Whether the operator continues an interrupted restore with an older backup.
    pub(super) changes_file: bool,
    /// Whether a client deposits before and during the repair.
    pub(super) has_early_client: bool,
    /// Whether a member is isolated before the loss, and returns during or after the repair.
    pub(super) has_old_member: bool,
    /// Whether the old member returns before the restore.
    pub(super) returns_early: bool,
}

impl Case {
    /// Any this many consecutive seeds cover each procedure with each of the homes.
    pub(super) const CELLS: u64 = 27;
    /// A restore awaits fewer responses than this, so some faults follow its end.
    const STEPS: usize = 70;

    pub(super) const fn plain(procedure: Procedure, homes: Homes) -> Self {
        Self {
            seed: 1,
            procedure,
            homes,
            interruption: None,
            changes_file: false,
            has_early_client: false,
            has_old_member: false,
            returns_early: false,
        }
    }

    pub(super) fn has_second_loss(self) -> bool {
        self.interruption.is_some_and(|(fault, _)| fault == Interruption::SecondLoss)
    }

    pub(super) fn of_seed(seed: u64) -> Self {
        let cell = usize::try_from(seed % Self::CELLS).unwrap();
        let mut rng = Rng::new(seed);

        let faults = [
            Interruption::Cancellation,
            Interruption::Crash,
            Interruption::PowerFailure,
            Interruption::Isolation,
            Interruption::SecondLoss,
        ];
        let procedure = Procedure::ALL[cell / 3];
        let restores_store = !procedure.has_voters() && procedure != Procedure::OneEntity;
        let fault = faults.get(rng.below(faults.len() + 1));
        let fault = fault.filter(|fault| **fault != Interruption::SecondLoss || restores_store);

        Self {
            seed,
            procedure,
            homes: [Homes::Children, Homes::Rows, Homes::Both][cell % 3],
            interruption: fault.map(|fault| (*fault, rng.below(Self::STEPS))),
            changes_file: rng.below(2) == 0,
            has_early_client: rng.below(2) == 0,
            has_old_member: rng.below(2) == 0,
            returns_early: rng.below(3) == 0,
        }
    }
}
