//! A small file system in a file, mounted through a loop device.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::require::{Tool, probe, require};

/// A small file system, unmounted on drop.
pub struct SmallDisk {
    dir: TempDir,
}

impl SmallDisk {
    /// The size of one with ext4, in bytes.
    pub const SIZE: u64 = 64 << 20;

    /// Mounts ext4.
    pub fn mount() -> Self {
        static EXT4: Tool<()> =
            Tool::new("mkfs.ext4, and the permission to mount", || SmallDisk::ext4().map(drop));
        require(&EXT4);
        Self::ext4().unwrap()
    }

    /// Mounts btrfs of this size, which does not commit by itself during a test.
    pub fn btrfs(bytes: u64) -> Self {
        static BTRFS: Tool<()> = Tool::new("mkfs.btrfs, and the permission to mount", || {
            SmallDisk::try_mount("mkfs.btrfs", 128 << 20, "loop").map(drop)
        });
        require(&BTRFS);
        Self::try_mount("mkfs.btrfs", bytes, "loop,commit=300").unwrap()
    }

    /// Mounts XFS of the smallest size that it supports.
    pub fn xfs() -> Self {
        static XFS: Tool<()> = Tool::new("mkfs.xfs", || probe("mkfs.xfs -V"));
        require(&XFS);
        Self::try_mount("mkfs.xfs", 300 << 20, "loop").expect("the permission to mount")
    }

    /// Mounts a file system that reports no size.
    pub fn without_size() -> Self {
        let disk = Self::mount();
        assert!(run(Command::new("umount").arg(disk.path())));
        assert!(run(Command::new("mount").args(["-t", "ramfs", "none"]).arg(disk.path())));
        disk
    }

    fn ext4() -> Option<Self> {
        Self::try_mount("mkfs.ext4", Self::SIZE, "loop")
    }

    fn try_mount(mkfs: &str, bytes: u64, options: &str) -> Option<Self> {
        let disk = Self { dir: TempDir::new().unwrap() };
        let image = disk.dir.path().join("image");
        File::create(&image).unwrap().set_len(bytes).unwrap();
        fs::create_dir(disk.path()).unwrap();
        let mounted = run(Command::new(mkfs).arg("-q").arg(&image))
            && run(Command::new("mount").args(["-o", options]).arg(&image).arg(disk.path()));
        mounted.then_some(disk)
    }

    /// The place where it is mounted.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }

    /// A data directory on it.
    pub fn data(&self) -> PathBuf {
        self.path().join("data")
    }

    /// Sets a quota of btrfs, which `statvfs` does not show.
    pub fn set_quota(&self, size: &str) {
        assert!(run(Command::new("btrfs").args(["quota", "enable"]).arg(self.path())));
        assert!(run(Command::new("btrfs").args(["qgroup", "limit", size]).arg(self.path())));
    }

    /// Lets the file `filler` take so many bytes.
    pub fn take(&self, bytes: u64) {
        let filler = self.path().join("filler");
        assert!(run(Command::new("fallocate").arg("-l").arg(bytes.to_string()).arg(filler)));
    }

    /// Takes all free blocks. A sync releases some that the file system has reserved.
    pub fn fill(&self) {
        let mut filler = File::create(self.path().join("filler")).unwrap();
        while filler.write_all(&[1; 1024]).is_ok() {
            while filler.write_all(&[1; 1024]).is_ok() {}
            filler.sync_all().unwrap();
        }
    }

    /// The free space in bytes.
    pub fn free_bytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(self.path()).unwrap();
        disk.f_bavail * disk.f_frsize
    }

    /// Whether the data directory has its ballast.
    pub fn ballast(&self) -> bool {
        self.data().join("ballast").exists()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Fails if the file system could not be mounted.
        run(Command::new("umount").arg(self.path()));
    }
}

fn run(command: &mut Command) -> bool {
    let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}
