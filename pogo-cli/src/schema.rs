//! `pogo schema`: prints the SQL for the PostgreSQL backend.

use clap::Args;
use pogo::error::BackendError;

/// Prints the SQL that creates or upgrades Pogo's schema in PostgreSQL
///
/// Run it with `pogo schema | psql -v ON_ERROR_STOP=1 DATABASE`, or in a migration. It is atomic and
/// idempotent, and members can keep running. It also initializes the fencing token epoch of a new
/// cluster. Members then need only row privileges, and no `new=yes`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SchemaArgs {
    /// Name of the schema, as in the members' URL
    #[arg(long, value_name = "NAME", default_value = "pogo")]
    schema: String,
    /// Cluster whose epoch to initialize, as in the members' URL; can be repeated
    #[arg(long, value_name = "NAME", default_value = "pogo")]
    cluster: Vec<String>,
    /// Initialize no epoch, for example to set it with `pogo epoch` after a loss of data
    #[arg(long, conflicts_with = "cluster")]
    no_epoch: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Returns the text that the command prints.
pub(crate) fn output(args: &SchemaArgs) -> Result<String, BackendError> {
    let sql = sql(args)?;
    Ok(if args.json { format!("{}\n", serde_json::json!({ "sql": sql })) } else { sql })
}

/// Returns the statement that migrates the schema.
#[cfg(feature = "postgres")]
fn sql(args: &SchemaArgs) -> Result<String, BackendError> {
    let schema: pogo::postgres::Schema = args.schema.parse()?;
    let names = if args.no_epoch { &[] } else { args.cluster.as_slice() };
    let clusters: Result<Vec<_>, _> =
        names.iter().map(|name| pogo_core::id::ClusterName::new(name.as_str())).collect();

    Ok(schema.sql_for(&clusters?))
}

#[cfg(not(feature = "postgres"))]
fn sql(_args: &SchemaArgs) -> Result<String, BackendError> {
    Err(BackendError::NotBuiltIn { scheme: "postgres".to_owned(), feature: "postgres" })
}
