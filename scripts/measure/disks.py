"""Gives each node a file system of its own on a loop device, so that nodes share no journal.

Nothing outlives the program, even after SIGKILL. The images are files without a name, the mounts exist only in the
program's own mount namespace, and Linux detaches a loop device when its mount ends.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO, NamedTuple

import devices

# The choices of --file-system beside the keys of FORMATS.
AS_IS = "as-is"
AUTO = "auto"

MIB = 1 << 20
# For a journal, and for the logs that the servers allocate ahead.
SIZE_MIN = 512 * MIB
# What a node may store in a second under load, on a fast machine.
BYTES_PER_SECOND = 24 * MIB
CLONE_NEWNS = 0x20000


class Format(NamedTuple):
    # The command that makes the file system, without the image.
    mkfs: str
    # Debian's package of that program.
    package: str


FORMATS = {
    # Without lazy initialisation, which would write in the background of a measurement. The sizes of blocks and of the
    # journal would otherwise depend on that of the image.
    "ext4": Format(
        mkfs="mkfs.ext4 -q -F -m 0 -b 4096 -O has_journal -J size=64 -E lazy_itable_init=0,lazy_journal_init=0",
        package="e2fsprogs",
    ),
    # With smaller sectors, the loop device would read a page of the image before it writes a part of it.
    "xfs": Format(mkfs="mkfs.xfs -q -f -s size=4096", package="xfsprogs"),
}


class DiskError(OSError):
    """The reason why a file system cannot be made."""


def size_for(load_seconds: float) -> int:
    """Returns the bytes of a file system whose node takes writes for so long."""
    return SIZE_MIN + round(load_seconds * BYTES_PER_SECOND)


class Disks:
    """The images in one directory. Writing one takes a second or more, so each serves one node after another."""

    def __init__(self, folder: str, file_system: str) -> None:
        self.folder = folder
        self.file_system = file_system
        self._unused: list[IO[bytes]] = []

    def close(self) -> None:
        """Frees the space of the images that no node uses."""
        while self._unused:
            self._unused.pop().close()

    @contextlib.contextmanager
    def under(self, homes: Sequence[str], size: int) -> Iterator[None]:
        """Mounts a file system of at least `size` bytes at each of these directories, which keep their content."""
        with contextlib.ExitStack() as stack:
            if self.file_system != AS_IS:
                for home in homes:
                    image = self._take_image(size)
                    stack.callback(self._unused.append, image)
                    stack.callback(_unmount, home)
                    _mount(image, home)
            yield

    @contextlib.contextmanager
    def sample(self, size: int) -> Iterator[str]:
        """Yields a directory such as a node gets."""
        with tempfile.TemporaryDirectory(prefix="hearth-disk-", dir=self.folder) as home, self.under([home], size):
            yield home

    def _take_image(self, size: int) -> IO[bytes]:
        for image in self._unused:
            if os.fstat(image.fileno()).st_size >= size:
                self._unused.remove(image)
                return image
        return _make_image(self.folder, FORMATS[self.file_system], size)


def prepare(folder: str, choice: str, size: int) -> tuple[Disks, str]:
    """Returns the disks for a choice of --file-system, and sentences that describe them. Call it before any thread.

    AUTO takes the folder if it is on ext4 with a journal, else loop devices, and else the folder after all. Any other
    choice exits if it cannot be met.
    """
    found = devices.file_system(folder)
    as_is = f"All nodes share {folder}, on {found}. {_describe_count(folder, is_shared=True)}"
    if choice == AS_IS or (choice == AUTO and found == devices.JOURNALLED_EXT4):
        return Disks(folder, AS_IS), as_is
    disks = Disks(folder, "ext4" if choice == AUTO else choice)
    try:
        _check_machine(FORMATS[disks.file_system])
        _enter_mount_namespace()
        with disks.sample(size) as home:
            own = f"Each node has its own {devices.file_system(home)}, on a loop device"
            return disks, f"{own} whose image is in {folder}, on {found}. {_describe_count(home, is_shared=False)}"
    except OSError as error:
        disks.close()
        if choice != AUTO:
            sys.exit(f"cannot make {choice} on a loop device: {error}. `--file-system {AS_IS}` uses {folder} as it is.")
        return Disks(folder, AS_IS), f"**Could not make {devices.JOURNALLED_EXT4}: {error}.** {as_is}"


def _describe_count(home: str, is_shared: bool) -> str:
    try:
        disk = devices.counting_disk(devices.device_of(home))
    except devices.Uncounted as reason:
        return f"Flushes are not counted: {reason}."
    if not is_shared:
        return "Flushes are per node: the mean of the nodes' devices."
    return (
        f"Flushes are those of all of {disk.name}, divided by the nodes. They are only a hint: other programs add to "
        "them, and one flush may serve several nodes. `--file-system ext4` counts exactly."
    )


def _check_machine(wanted: Format) -> None:
    program = wanted.mkfs.split()[0]
    if os.geteuid() != 0:
        raise DiskError("loop devices need root")
    if not os.path.exists("/dev/loop-control"):
        raise DiskError("this system has no loop devices")
    if not shutil.which(program):
        raise DiskError(f"{program} is missing; install the package {wanted.package}")


def _enter_mount_namespace() -> None:
    # Python has os.unshare only since 3.12.
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise DiskError(f"this process may not mount ({os.strerror(ctypes.get_errno())})")
    # Otherwise new mounts would spread to the namespace that this one is a copy of.
    _run("mount", "--make-rslave", "/")


def _make_image(folder: str, wanted: Format, size: int) -> IO[bytes]:
    free = shutil.disk_usage(folder).free
    if free < size:
        raise DiskError(
            f"a node's image needs {size // MIB:,} MiB, but {folder} has {free // MIB:,} MiB free; "
            f"make room, or use `--file-system {AS_IS}`"
        )
    with contextlib.ExitStack() as on_error:
        image = on_error.enter_context(tempfile.TemporaryFile(dir=folder))
        image.truncate(size)
        _run(*wanted.mkfs.split(), _path_of(image))
        _write_every_block(image)
        on_error.pop_all()
    return image


def _write_every_block(image: IO[bytes]) -> None:
    """Writes the image onto itself.

    The first write to a hole, or to space that is only reserved, also changes the file system below, which a node's
    sync would wait for. This comes after mkfs, because that makes holes.
    """
    while block := image.read(4 * MIB):
        image.seek(-len(block), os.SEEK_CUR)
        image.write(block)
    image.flush()
    os.fsync(image.fileno())
    os.posix_fadvise(image.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _mount(image: IO[bytes], home: str) -> None:
    """Mounts the image at `home`, and replaces its content with that of the directory."""
    os.makedirs(home, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=os.path.dirname(home)) as saved:
        shutil.copytree(home, saved, dirs_exist_ok=True)
        _run("mount", "-o", "loop", _path_of(image), home)
        for entry in Path(home).iterdir():
            if entry.is_dir():
                shutil.rmtree(entry)
            else:
                entry.unlink()
        shutil.copytree(saved, home, dirs_exist_ok=True)
    # The node's first syncs must not pay for these changes.
    _run("sync", "--file-system", home)


def _unmount(home: str) -> None:
    if os.path.ismount(home):
        # A lazy unmount also works while a killed process still has a file open.
        _run("umount", "--lazy", home)


def _path_of(image: IO[bytes]) -> str:
    return f"/proc/{os.getpid()}/fd/{image.fileno()}"


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise DiskError(f"{command[0]} failed: {' '.join(done.stderr.split()).rstrip('.')}")
