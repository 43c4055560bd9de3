import tempfile
import unittest
from pathlib import Path
from unittest import mock

import devices
import disks

STAT = "  604111 128693 71660426 113184 2659584 428869 124173064 1805123 0 312904 2135560 442848 62 354531184 89515"


class Devices(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = Path(folder.name)

    def disk(self, name, flushes=0, cache="write back"):
        disk = self.root / name
        (disk / "mq").mkdir(parents=True, exist_ok=True)
        (disk / "queue").mkdir(exist_ok=True)
        (disk / "queue/write_cache").write_text(f"{cache}\n")
        (disk / "stat").write_text(f"{STAT} {flushes} 127735\n")
        return disk

    def counter(self, *names):
        with mock.patch("devices.device_of", self.root.joinpath):
            return devices.FlushCounter(names)

    def test_flushes_are_per_write_and_node(self):
        self.disk("loop0", 50)
        self.disk("loop1", 7)
        counter = self.counter("loop0", "loop1")
        self.disk("loop0", 250)
        self.disk("loop1", 107)
        self.assertEqual(counter.per_write(100), 1.5)

    def test_a_shared_disk_counts_once(self):
        self.disk("vda")
        counter = self.counter("vda", "vda", "vda")
        self.disk("vda", 300)
        self.assertEqual(counter.per_write(100), 1)

    def test_the_disk_counts_for_its_partition(self):
        disk = self.disk("sda")
        (disk / "sda1").mkdir()
        (disk / "sda1/partition").touch()
        self.assertEqual(devices.counting_disk(disk / "sda1"), disk)

    def test_a_count_that_would_always_be_zero_is_refused(self):
        self.disk("sda", cache="write through")
        (self.disk("dm-0") / "mq").rmdir()
        (self.disk("sdb") / "stat").write_text(STAT)
        reasons = {"sda": "no write cache", "dm-0": "other devices", "sdb": "since 5.5", "0:40": "no block device"}
        for name, reason in reasons.items():
            with self.subTest(name), self.assertRaisesRegex(devices.Uncounted, reason):
                self.counter(name)

    def test_a_journal_is_recognised(self):
        for task, name in [("<none>", "ext4 without a journal"), ("312", "ext4 with a journal")]:
            (self.root / "journal_task").write_text(f"{task}\n")
            self.assertEqual(devices.describe_ext4(self.root), name)


def prepare_without_root(found, choice):
    machine = {"file_system": lambda _: found, "device_of": lambda _: Path("/nonexistent")}
    with mock.patch("os.geteuid", return_value=1000), mock.patch.multiple(devices, **machine):
        return disks.prepare("/data", choice, disks.SIZE_MIN)


class Choice(unittest.TestCase):
    def test_the_fallback_names_its_reason_and_the_file_system(self):
        chosen, text = prepare_without_root("btrfs", disks.AUTO)
        self.assertEqual(chosen.file_system, disks.AS_IS)
        self.assertEqual(
            text,
            "**Could not make ext4 with a journal: loop devices need root.** All nodes share /data, on btrfs. "
            "Flushes are not counted: the file system has no block device of its own.",
        )

    def test_a_directory_with_a_journal_needs_no_loop_device(self):
        _, text = prepare_without_root("ext4 with a journal", disks.AUTO)
        self.assertTrue(text.startswith("All nodes share /data, on ext4 with a journal."), text)

    def test_a_named_file_system_has_no_fallback(self):
        with self.assertRaisesRegex(SystemExit, "cannot make xfs .* need root.*--file-system as-is"):
            prepare_without_root("btrfs", "xfs")
