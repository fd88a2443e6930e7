//! Preallocation policies for large vectors and tables.

/// The size in bytes above which a freed allocation should be returned to the operating system.
const LARGE: usize = 1 << 20;
/// The size in bytes from which glibc always uses `mmap`. It keeps smaller freed blocks in a
/// per-thread arena, which wasted an eighth of a member's memory after two listings of 100,000
/// children.
const MMAP_THRESHOLD: usize = 32 << 20;
/// The maximum number of records that a member writes in one batch.
const USUAL_BATCH: usize = 1024;

/// Allocates a short-lived vector for at least `items` elements. A large vector is over-allocated
/// so that freeing it returns the memory to the system. The untouched excess uses only address
/// space.
pub fn list_for<T>(items: usize) -> Vec<T> {
    let each = size_of::<T>().max(1);
    let least = if items > LARGE / each { MMAP_THRESHOLD.div_ceil(each) } else { 0 };
    Vec::with_capacity(items.max(least))
}

/// Returns how much capacity a table of `len` entries should reserve before it receives a batch of
/// records, so that a small table grows only once. The result is capped because few of the records
/// may be new.
pub fn before_batch(len: usize, records: usize) -> usize {
    records.min(USUAL_BATCH).next_power_of_two().saturating_sub(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_tables_reserve_and_the_amount_is_capped() {
        assert_eq!(before_batch(24, 1_000), 1_000);
        assert_eq!(before_batch(0, usize::MAX), USUAL_BATCH);
        assert_eq!(before_batch(5_000, 100_000), 0);
    }
}
