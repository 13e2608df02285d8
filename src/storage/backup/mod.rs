//! Backups: copies of a machine's log in a directory or a bucket.
//!
//! ```text
//! parts   ├─────┼─────┼─────┼─────┼─────┼┼┼┤     sealed files; the newest are short until they are joined
//! bases         ▲           ▲        ▲           checkpoints
//!                                    └─────┘     the newest chain: all that a restore needs
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | series | one history of one machine, in one folder. Its writer *owns* it by a token in the file `writer` |
//! | part | a sealed file of a series |
//! | base | a checkpoint of a series |
//! | run | parts without a gap, and the bases among them. An intact series has one run |
//! | chain | one base and the parts after it, up to some state: the files that restore that state |
//! | reach | the index of the oldest state that can be restored. The file `reach` records what it should be |
//!
//! The files of a series are the only truth about it: there is no index that could be lost, and any file may be
//! missing or damaged. Nothing holds more than a few of them at a time.
//!
//! | module | job |
//! |---|---|
//! | `store`, `folder`, `bucket` | files by name at a destination |
//! | `layout`, `listing` | what those names tell |
//! | `series`, `markers`, `record`, `part`, `stream` | reading and writing the files of a series |
//! | `erase` | removing erased values from a series |
//! | `source`, `task`, `shared` | the machine that is backed up, its settings, and its status |
//! | `reach_file`, `mount` | what the machine remembers of its destination |
//! | `writer` | copying new commands |
//! | `rollback` | a sole member that is older than its backup |
//! | `upkeep` | checks, repairs, bases, retention and erasures of a continuous backup |
//!
//! | invariant | enforced by |
//! |---|---|
//! | A state needs one base and the parts after it | `stream`, `upkeep::bases`, `commands::backup::replay` |
//! | A series is one history, with one writer | `writer::resume`, `commands::backup::histories` |
//! | The status says what was listed and read back | `upkeep::check`, `upkeep::report` |
//! | History goes only with `--backup-retain`, before a base that was just read | `upkeep::retain`, `upkeep::full` |
//! | The loss of history that the settings would keep is reported | `upkeep::report`, `upkeep::reach` |
//! | Nothing is written into a mount point that has lost its file system | `mount` |
//!
//! A new series after a rollback corresponds to a generation of Litestream, or a timeline in `pgBackRest`. Unlike in
//! `pgBackRest`, a series has no manifest, which would be one more file that everything depends on. Unlike in
//! Litestream, short files are joined from the machine's log and not from the backup, which the machine may be unable
//! to decrypt.
//!
//! Not here: how a machine is restored (`commands::restore`).

#[cfg(feature = "s3")]
mod bucket;
#[cfg(feature = "s3")]
mod bucket_settings;
mod drafts;
mod encryption;
mod erase;
mod error;
mod folder;
mod layout;
mod listing;
mod markers;
mod mount;
mod part;
mod reach_file;
mod record;
mod rollback;
mod series;
mod shared;
mod source;
mod store;
mod stream;
mod task;
#[cfg(feature = "s3")]
mod transfer;
mod upkeep;
mod writer;

pub use drafts::{Draft, Drafts};
pub use encryption::{Identities, Recipient};
pub use erase::{Cleaning, Relation};
pub use error::BackupError;
pub use layout::{Series, commands_of};
pub use listing::{Base, Listing, Run};
pub use part::{LocalPart, PartWriter};
pub use record::Mark;
pub use rollback::LaterBackup;
pub use series::StoredSeries;
pub use source::BackupSource;
pub use store::{BackupStore, BackupUrl, InvalidUrl, Sink, StoredFile};
pub use stream::Parts;
pub use task::{BackupStatus, BackupTask, Continuous};
pub use upkeep::Cluster;
