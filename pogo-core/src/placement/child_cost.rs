//! The cost of a child, which the load bound counts. It is stored as a label, so a change restarts nothing.

use std::num::NonZeroU16;

use crate::spec::{ChildSpec, Labels};

/// The label that holds the [cost](ChildSpec::cost) of a child, as a decimal number.
#[doc(hidden)]
pub const COST_LABEL: &str = "pogo.cost";

/// Returns the cost of a child with these labels. A missing or invalid value counts as 1.
#[doc(hidden)]
pub fn cost_in(labels: &Labels) -> u16 {
    let cost = labels.get(COST_LABEL).and_then(|text| text.parse().ok());
    cost.map_or(1, NonZeroU16::get)
}

impl ChildSpec {
    /// Sets how much the child adds to its member's load, relative to the other children. Defaults to 1, and 0 counts as 1.
    ///
    /// Costs need a load bound (`max_load`), which a builder that declares any sets by default. A cost never keeps a child from running, and a change
    /// restarts nothing. Use a size or a long-term mean, because each change can move children.
    ///
    /// A cost above 1 is stored as the label `pogo.cost`, which counts towards [`limits::LABELS`](crate::spec::limits::LABELS).
    #[must_use]
    pub fn cost(mut self, cost: u16) -> Self {
        if cost > 1 {
            self.labels.insert(COST_LABEL.to_owned(), cost.to_string());
        } else {
            self.labels.remove(COST_LABEL);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_cost_counts_as_one() {
        for (text, cost) in
            [("7", 7), ("65535", 65_535), ("0", 1), ("65536", 1), ("-3", 1), ("", 1)]
        {
            assert_eq!(cost_in(&[(COST_LABEL.to_owned(), text.to_owned())].into()), cost, "{text}");
        }
    }
}
