//! Acknowledged writes are never lost: after crashes, on failing or full disks, in sealed files,
//! checkpoints and backups, and in logs of earlier versions.

mod archive;
mod backup;
mod checkpoint_damage;
mod checkpoints;
mod clock;
mod crash;
mod disk_faults;
mod divergence;
mod earlier_protection;
mod events;
mod full_disk;
mod imported;
mod large;
mod leases;
mod locks;
mod recorded;
mod released;
mod restored_twice;
mod skipped_numbers;
mod storage_suite;
