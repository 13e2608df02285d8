//! Backups of real processes, and machines restored from them.

#[cfg(feature = "s3")]
mod bucket;
mod checks;
mod copying;
mod cut_part;
mod erasing;
mod histories;
mod home;
mod mixtures;
mod on_demand;
mod outdated;
mod privacy;
mod restoring;
mod space;
mod unreadable;
mod upkeep;
