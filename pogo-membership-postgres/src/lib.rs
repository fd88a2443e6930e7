//! Pogo's membership over PostgreSQL.
