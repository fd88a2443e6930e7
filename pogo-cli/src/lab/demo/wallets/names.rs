//! The names of the demo's wallets.

use pogo::entity::Entity;

use crate::kinds::wallet::Wallet;

/// The kind, with which every wallet's id begins.
pub(super) const KIND: &str = <Wallet as Entity>::KIND;

/// The first names get the most calls.
const NAMES: &str = "\
    coffee-cart bakery bookshop cinema bike-repair ada bruno chen dara elif \
    farid greta hana ivan jonas kemal lena mateo nadia omar \
    priya quinn rosa sven tariq uma vera wei ximena yuki \
    zoe amara boris carmen diego emma felix gita hugo ines \
    jamal kira luca maya nils olga pablo rania sofia tomas \
    ursula viktor wanda yara zane aiko bianca cyrus dmitri esther \
    fatima goran helga idris julia kofi leila marek noor oskar \
    paula rafael sanna theo ulla vikram willa yusuf zara anton \
    beatriz caleb dalia enzo freya gabriel hiro imani jorge katya \
    liam mina nico oona pedro rhea samir tess ugo valeria";

/// Returns a different name for each index.
pub(super) fn name(index: usize) -> String {
    let count = NAMES.split(' ').count();
    let name = NAMES.split(' ').nth(index % count).unwrap_or_default();
    match index / count {
        0 => name.to_owned(),
        round => format!("{name}-{}", round + 1),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_distinct() {
        let names: BTreeSet<_> = (0..250).map(name).collect();
        assert_eq!(names.len(), 250);
        assert!(names.contains("ada") && names.contains("ada-3") && !names.contains(""));
    }
}
