"""What Linux tells about the device and the file system of a directory: its journal, and its count of flushes."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable
from pathlib import Path

SYS = Path("/sys")
JOURNALLED_EXT4 = "ext4 with a journal"
# The position of the completed flushes in a device's file `stat`, since Linux 5.5.
FLUSHES_FIELD = 15


class Uncounted(Exception):
    """The reason why flushes cannot be counted."""


def device_of(folder: str) -> Path:
    """Returns the directory of the folder's device in /sys. It does not exist for NFS, Btrfs or an overlay."""
    number = os.stat(folder).st_dev
    return (SYS / f"dev/block/{os.major(number)}:{os.minor(number)}").resolve()


def file_system(folder: str) -> str:
    """Returns the name of the folder's file system. For ext4 it says whether there is a journal."""
    command = ["findmnt", "--noheadings", "--output", "FSTYPE", "--target", folder]
    kinds = subprocess.run(command, capture_output=True, text=True).stdout.split()
    if not kinds:
        return "an unknown file system"
    # Of several mounts at one place, the last hides the others.
    if kinds[-1] != "ext4":
        return kinds[-1]
    return describe_ext4(SYS / "fs/ext4" / device_of(folder).name)


def describe_ext4(settings: Path) -> str:
    """Returns the name of the ext4 that has this directory in /sys/fs/ext4."""
    task = settings / "journal_task"
    if not task.exists():
        return "ext4 with or without a journal"
    return "ext4 without a journal" if task.read_text().strip() == "<none>" else JOURNALLED_EXT4


def counting_disk(device: Path) -> Path:
    """Returns the disk that counts the flushes of a device. Raises `Uncounted` if its count would always be 0."""
    disk = device.parent if (device / "partition").exists() else device
    if not (disk / "stat").exists():
        raise Uncounted("the file system has no block device of its own")
    if not (disk / "mq").exists():
        raise Uncounted(f"{disk.name} leaves its flushes to other devices")
    if (disk / "queue/write_cache").read_text().strip() != "write back":
        raise Uncounted(f"{disk.name} has no write cache, so it gets none")
    if len((disk / "stat").read_text().split()) <= FLUSHES_FIELD:
        raise Uncounted("Linux counts them only since 5.5")
    return disk


def flush_count(disks: Iterable[Path]) -> int:
    """Returns the flushes of these disks so far. A disk that several nodes share counts once."""
    return sum(int((disk / "stat").read_text().split()[FLUSHES_FIELD]) for disk in set(disks))


class FlushCounter:
    """Counts the flushes below the data directories of some nodes from now on. Raises `Uncounted` if it cannot."""

    def __init__(self, homes: Iterable[str]) -> None:
        self._disks = [counting_disk(device_of(home)) for home in homes]
        self._before = flush_count(self._disks)

    def per_write(self, writes: float) -> float:
        """Returns the flushes for each write and node."""
        return (flush_count(self._disks) - self._before) / writes / len(self._disks)
