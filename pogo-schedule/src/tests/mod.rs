//! Tests of schedules in clusters.

mod deploys;
mod members;
mod paused;
