//! `pogo schema`: prints the SQL for the PostgreSQL backend.

use clap::Args;
use pogo::BackendError;

/// Prints the SQL that creates Pogo's schema in PostgreSQL
///
/// Run it once, for example with `pogo schema | psql --single-transaction --file - DATABASE` or in a
/// migration. Members then need only row privileges. A member with `new=yes` in its URL creates a
/// missing schema itself.
#[derive(Debug, Clone, Args)]
pub(crate) struct SchemaArgs {
    /// Name of the schema, as in the members' URL
    #[arg(long, value_name = "NAME", default_value = "pogo")]
    schema: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Returns the text that the command prints.
pub(crate) fn output(args: &SchemaArgs) -> Result<String, BackendError> {
    let sql = sql(args)?;
    Ok(if args.json { format!("{}\n", serde_json::json!({ "sql": sql })) } else { sql })
}

/// Returns the statements that create the schema.
#[cfg(feature = "postgres")]
fn sql(args: &SchemaArgs) -> Result<String, BackendError> {
    Ok(args.schema.parse::<pogo::postgres::Schema>()?.sql())
}

#[cfg(not(feature = "postgres"))]
fn sql(_args: &SchemaArgs) -> Result<String, BackendError> {
    Err(BackendError::NotBuiltIn { scheme: "postgres".to_owned(), feature: "postgres" })
}
