//! Checks the errors for usual mistakes. `TRYBUILD=overwrite` updates the expected text.

#[test]
fn usual_mistakes_give_short_errors_at_the_line_of_the_mistake() {
    let cases = trybuild::TestCases::new();
    cases.compile_fail("cases/*.rs");
    // The compiler words these errors, and each of its releases does that a little differently.
    if rustversion::cfg!(stable(1.100)) {
        cases.compile_fail("cases/types/*.rs");
    }
}
