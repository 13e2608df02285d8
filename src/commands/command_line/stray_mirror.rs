//! An `ETCD_MIRROR` that is meant for something else, such as the address of downloads in an install script.
//!
//! A mirror ignores `ETCD_DATA_DIR`. So that variable would replace a store by an empty mirror, or stop its start.

use std::ffi::OsString;
use std::path::Path;

use clap::{Command, FromArgMatches as _};
use etcd_server::process::is_ordinary_store;
use etcd_storage::directory::data_dir::identity_of;

use super::Cli;
use crate::flags::environment::Variable;
use crate::serve::ServeArgs;
use crate::serve::settings::{MergedSettings, merge};

/// Returns the settings without the variables of a mirror, if these settings name a stopped store. Returns `None` if a
/// flag or a file asks for the mirror too, or it exists already.
pub(super) fn settings_without_it(
    command: &Command,
    line: &[OsString],
    variables: &[Variable],
) -> Option<MergedSettings> {
    let stray = variables.iter().find(|it| it.flag == "mirror")?;
    let others = variables.iter().filter(|it| !it.flag.starts_with("mirror"));
    let mut without = merge(command, line, others.cloned().collect());
    let store = parse(command, &without).filter(|it| !it.is_mirror() && !it.ignore)?;
    let (_, dir) = store.name_and_data_dir();

    let mirror = parse(command, &merge(command, line, variables.to_vec()));
    let exists_apart = |own: &Path| own != dir && matches!(identity_of(own), Ok(Some(_)));
    if mirror.is_some_and(|it| exists_apart(&it.name_and_data_dir().1)) || !is_ordinary_store(&dir)
    {
        return None;
    }
    without.warnings.push(format!(
        "ignoring {}: {} has a store that is no mirror; for a mirror, use --mirror and another directory",
        stray.name,
        dir.display()
    ));
    Some(without)
}

fn parse(command: &Command, settings: &MergedSettings) -> Option<ServeArgs> {
    let matches = command.clone().try_get_matches_from(&settings.line).ok()?;
    Some(Cli::from_arg_matches(&matches).ok()?.serve)
}
