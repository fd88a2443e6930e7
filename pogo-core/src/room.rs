//! Room for the lists of requests and answers, which are soon dropped.

/// Above so many bytes it matters whether the system gets them back.
const LARGE: usize = 1 << 20;
/// From so many on glibc always takes them from the system and gives them back. Fewer it keeps for the thread that asked:
/// after two lists of 100,000 children, an eighth of a member's memory.
const GIVEN_BACK: usize = 32 << 20;

/// An empty list with room for so many. What it has beyond that is never touched, and so takes addresses but no memory.
pub fn list_for<T>(items: usize) -> Vec<T> {
    let each = size_of::<T>().max(1);
    let least = if items > LARGE / each { GIVEN_BACK.div_ceil(each) } else { 0 };
    Vec::with_capacity(items.max(least))
}
