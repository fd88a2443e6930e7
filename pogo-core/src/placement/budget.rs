//! The disruption budget of a `spread` group (R30).

/// Returns how many children of a `spread` group of `size` children may be starting or stopping before a voluntary
/// stop of a ready one waits: a quarter of the group, and at least one.
///
/// ```
/// use pogo_core::placement::disruption_budget;
///
/// assert_eq!([2, 3, 7, 8, 100].map(disruption_budget), [1, 1, 1, 2, 25]);
/// ```
pub const fn disruption_budget(size: usize) -> usize {
    if size < 8 { 1 } else { size / 4 }
}
