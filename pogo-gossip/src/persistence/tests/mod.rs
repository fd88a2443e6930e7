//! Persistence tests: truncated, corrupt or foreign files, and failing, full or hung disks.

mod disk;
mod files;
