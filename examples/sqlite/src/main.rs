//! Example: querying a store with SQL. Maintains a table of all keys, which stays consistent after
//! a crash. The source is a running cluster, a machine's data directory, or an exported log.
//!
//! ```sh
//! cargo run -p etcd-sqlite --example sqlite -- keys.db http://127.0.0.1:4001    # runs until it is stopped
//! cargo run -p etcd-sqlite --example sqlite -- keys.db default.etcd             # of a stopped machine
//! sqlite3 keys.db 'SELECT key, value FROM keys'
//! ```
//!
//! It can be stopped at any time. The next run continues after the last commit in the table, with any
//! of these sources.

mod table;

use etcd_follow::Follower;
use etcd_log::History;
use etcd_projections::{ModelError, feed};

use table::Table;

#[tokio::main]
async fn main() -> Result<(), ModelError> {
    let mut words = std::env::args().skip(1);
    let (Some(database), Some(source)) = (words.next(), words.next()) else {
        return Err("usage: sqlite DATABASE SOURCE".into());
    };
    let mut table = Table::open(&database)?;
    if source.starts_with("http://") {
        Follower::new([source]).feed(&mut table).await?;
    } else {
        feed(History::open(source)?, &mut table)?;
    }
    Ok(())
}
