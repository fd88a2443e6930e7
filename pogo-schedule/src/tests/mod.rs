//! Tests of schedules in clusters.

mod members;
mod paused;
