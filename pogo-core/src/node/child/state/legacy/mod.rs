//! Support for members and data of older releases.
//!
//! | Module | Responsibility | Needed for |
//! |---|---|---|
//! | `alarm_copy` | The record `alarm/<id>` | 0.3.0 |
//! | `alarm_writes` | Keeps that record equal to the history | 0.3.0 |
//! | `alarm_responses` | Finishes a commit that has waited for that record | 0.3.0 |
//! | `forks` | Exchanges the state of a superseded instance through the state record | 0.2.0 and earlier |

pub(super) mod alarm_copy;
pub(super) mod alarm_responses;
pub(super) mod alarm_writes;
pub(super) mod forks;
