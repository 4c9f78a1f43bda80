"""Move a learner's files and progress between browsers or machines as a ZIP archive."""

from kvcore.lab.work_archive.packing import pack_work
from kvcore.lab.work_archive.unpacking import unpack_work

__all__ = ["pack_work", "unpack_work"]
