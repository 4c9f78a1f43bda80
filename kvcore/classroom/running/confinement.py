"""Keep a grading job, and every process that it starts, from damaging files by accident.

This uses Linux's Landlock (https://docs.kernel.org/userspace-api/landlock.html). The network and
files' modes stay open, as does whatever the kernel is too old to restrict, so it stops no attack.
"""

import ctypes
import os
import shutil
import struct
import sys
from collections.abc import Sequence
from pathlib import Path

from kvcore.classroom.fingerprint import KVCORE, KVCOURSE
from kvcore.lessons import COURSE, list_added_files

_SYSTEM = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/proc", "/sys")
_PACKAGE_STORES = ("/nix/store", "/gnu/store", "/home/linuxbrew/.linuxbrew")
# Other programs' memory is in /dev/shm, and the instructor's terminal is in /dev/pts.
_DEVICES = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom")

# From linux/landlock.h, prctl.h, capability.h and the table of system calls.
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
_GET_VERSION, _PATH_BENEATH, _PR_SET_NO_NEW_PRIVS = 1, 1, 38
_CAPABILITY_VERSION, _IGNORE_FILE_MODES = 0x20080522, 2
_EXECUTE, _WRITE_FILE, _READ_FILE, _READ_DIR = 1, 2, 4, 8
_RIGHTS_BY_VERSION = {
    1: (1 << 13) - 1,  # execute, read, write, create and remove
    2: 1 << 13,  # move between folders, which version 1 always denies
    3: 1 << 14,  # truncate
    9: 1 << 16,  # connect to a Unix socket that has a path
}
_SCOPES_VERSION, _ABSTRACT_SOCKETS_AND_SIGNALS = 6, 3


def read_landlock_version() -> int:
    """Return the version of Landlock's interface, or 0 if this system has none."""
    try:
        return _call(_CREATE_RULESET, 0, 0, _GET_VERSION) if sys.platform == "linux" else 0
    except OSError:  # the kernel lacks it, or has it turned off
        return 0


def list_readable_paths() -> list[Path]:
    """Return the folders and files that a confined job can read, besides its own folder."""
    # The rest of `sys.path` may hold grades, as the checkout of an editable install does.
    python = [path for path in sys.path if path.endswith(("site-packages", "dist-packages"))]
    python += [
        sys.prefix,
        sys.base_prefix,
        sys.base_exec_prefix,
        shutil.which("kvcore") or sys.prefix,
    ]
    course = [KVCORE, KVCOURSE, COURSE, *list_added_files(COURSE)]  # these files may be links
    paths = [*map(Path, [*_SYSTEM, *_PACKAGE_STORES, *python]), *course]
    return [path.resolve() for path in paths if os.access(path, os.F_OK)]


def list_library_folders(private: Sequence[Path]) -> list[Path]:
    """Return the folders of `LD_LIBRARY_PATH` that jobs may read. Python may depend on them."""
    listed = map(Path, os.environ.get("LD_LIBRARY_PATH", "").split(os.pathsep))
    folders = [path.resolve() for path in listed if path.is_absolute() and os.access(path, os.F_OK)]
    paths = [path.resolve() for path in (*private, Path(os.path.expanduser("~")))]  # noqa: PTH111 - never raises
    return [it for it in folders if not any(path.is_relative_to(it) for path in paths)]


def confine(folder: Path, version: int, libraries: list[Path]) -> None:
    """Let this thread and its future children change only `folder`, and read little else."""
    rights = sum(bits for since, bits in _RIGHTS_BY_VERSION.items() if since <= version)
    scopes = _ABSTRACT_SOCKETS_AND_SIGNALS if version >= _SCOPES_VERSION else 0
    attributes = struct.pack("=QQQ", rights, 0, scopes)
    ruleset = _call(_CREATE_RULESET, attributes, len(attributes), 0)
    for path in [*list_readable_paths(), *libraries]:
        _allow(ruleset, path, _EXECUTE | _READ_FILE | (_READ_DIR if path.is_dir() else 0))
    for device in _DEVICES:
        _allow(ruleset, Path(device), _READ_FILE | _WRITE_FILE)
    _allow(ruleset, folder, rights)
    _drop_privileges()
    _call(_RESTRICT_SELF, ruleset, 0)
    os.close(ruleset)


def _drop_privileges() -> None:
    """Despite Landlock, root could read the grader's variables in /proc, or create devices."""
    libc = ctypes.CDLL(None)
    header, held = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION), (ctypes.c_uint32 * 6)()
    libc.capget(header, held)
    kept = held[0] & _IGNORE_FILE_MODES  # with sudo, Python may be in a private home folder
    libc.capset(header, (ctypes.c_uint32 * 6)(kept, kept))
    libc.prctl(_PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))


def _allow(ruleset: int, path: Path, rights: int) -> None:
    if sys.platform == "linux":
        # It stays open, because on WSL's Windows drives a rule ends with its last descriptor.
        descriptor = os.open(path, os.O_PATH)
        _call(_ADD_RULE, ruleset, _PATH_BENEATH, struct.pack("=Qi", rights, descriptor), 0)


def _call(*arguments: int | bytes) -> int:
    words = [ctypes.c_long(value) if isinstance(value, int) else value for value in arguments]
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*words)
    if result < 0:
        raise OSError(ctypes.get_errno(), f"Landlock: {os.strerror(ctypes.get_errno())}")
    return result
