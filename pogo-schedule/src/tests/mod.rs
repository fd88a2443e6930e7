//! Tests of schedules in clusters.

mod deploys;
mod interruptions;
mod members;
mod paused;
