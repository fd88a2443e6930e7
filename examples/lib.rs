//! Small programs that use Pogo. `README.md` lists them.
//!
//! This library is empty. It lets `pogo-tests` depend on the package, so that a build of the whole workspace enables
//! every example.
