//! Room for lists and tables that is made ahead of need.

/// Above so many bytes it matters whether the system gets them back.
const LARGE: usize = 1 << 20;
/// From so many on glibc always takes them from the system and gives them back. Fewer it keeps for the thread that asked:
/// after two lists of 100,000 children, an eighth of a member's memory.
const GIVEN_BACK: usize = 32 << 20;
/// Members write no more records at once.
const USUAL_BATCH: usize = 1024;

/// An empty list with room for so many, for requests and answers, which are soon dropped. What it has beyond that is never
/// touched, and so takes addresses but no memory.
pub fn list_for<T>(items: usize) -> Vec<T> {
    let each = size_of::<T>().max(1);
    let least = if items > LARGE / each { GIVEN_BACK.div_ceil(each) } else { 0 };
    Vec::with_capacity(items.max(least))
}

/// For how many more a table of `len` entries makes room before it takes a batch of records: a small one then grows once,
/// not step by step. Few of the records may be new, and the room stays, so it is that of a usual batch at most.
pub fn before_batch(len: usize, records: usize) -> usize {
    records.min(USUAL_BATCH).next_power_of_two().saturating_sub(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_table_makes_room_before_a_batch_however_large() {
        assert_eq!(before_batch(24, 1_000), 1_000);
        assert_eq!(before_batch(0, usize::MAX), USUAL_BATCH);
        assert_eq!(before_batch(5_000, 100_000), 0);
    }
}
