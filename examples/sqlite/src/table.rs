//! The table of all keys, and the bookmark of the last applied commit. A single transaction updates
//! both, so they are always consistent.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use etcd_projections::{Bookmark, Commit, ModelError, ReadModel};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension as _, params};

/// With `synchronous = NORMAL`, a power failure can undo the latest transactions. The next run
/// applies their commits again.
const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS keys (
        key TEXT PRIMARY KEY, value NOT NULL, command INTEGER NOT NULL, deadline TEXT
    ) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS bookmark (one INTEGER PRIMARY KEY CHECK (one = 1), text TEXT);
";

/// A table of keys in a database.
pub(crate) struct Table {
    database: Connection,
    /// The last commit that it contained when it was opened.
    opened_at: Bookmark,
}

impl Table {
    /// Opens a database, and creates the table if it does not exist.
    pub(crate) fn open(path: &str) -> Result<Self, ModelError> {
        // The table has all values, so only its owner may read it.
        File::options().append(true).create(true).mode(0o600).open(path)?;
        let database = Connection::open(path)?;
        database.execute_batch(SCHEMA)?;
        let stored =
            database.query_row("SELECT text FROM bookmark", [], |row| row.get::<_, String>(0));
        let opened_at =
            stored.optional()?.map(|text| text.parse()).transpose()?.unwrap_or_default();
        database.execute_batch("BEGIN")?;
        Ok(Self { database, opened_at })
    }

    fn execute(&self, statement: &str, values: impl rusqlite::Params) -> Result<(), ModelError> {
        self.database.prepare_cached(statement)?.execute(values)?;
        Ok(())
    }
}

impl ReadModel for Table {
    fn bookmark(&self) -> Bookmark {
        self.opened_at
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        for change in &commit.changes {
            let key = change.key().to_string();
            // An erased value is unknown, so its key has no row until the next change.
            if let Some(after) = change.after().filter(|after| !after.value.is_erased()) {
                let bytes = after.value.as_bytes();
                let is_text = after.value.as_str().is_some();
                let value = if is_text { ValueRef::Text(bytes) } else { ValueRef::Blob(bytes) };
                let command = commit.position.index.0.cast_signed();
                let deadline = after.deadline.map(|deadline| deadline.to_string());
                let set = "INSERT OR REPLACE INTO keys VALUES (?1, ?2, ?3, ?4)";
                self.execute(set, params![key, value, command, deadline])?;
            } else if change.before().is_some() {
                self.execute("DELETE FROM keys WHERE key = ?1", [key])?;
            }
        }
        let Some(refresh) = commit.refresh() else { return Ok(()) };
        let values = [refresh.key().to_string(), refresh.deadline().to_string()];
        self.execute("UPDATE keys SET deadline = ?2 WHERE key = ?1", values)
    }

    fn flush(&mut self, bookmark: Bookmark) -> Result<(), ModelError> {
        self.execute("INSERT OR REPLACE INTO bookmark VALUES (1, ?1)", [bookmark.to_string()])?;
        self.database.execute_batch("COMMIT; BEGIN")?;
        Ok(writeln!(io::stdout(), "{}", bookmark.position.event.0)?)
    }
}
