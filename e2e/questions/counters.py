"""Counters that do not depend on a host's speed: calls, and bytes on loopback."""

import ctypes
import os
import platform
import re
import subprocess
import sys
from pathlib import Path

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
ALLOCATOR = re.compile(r"^(\w+) [tT] \S*__rust_(?:alloc|alloc_zeroed|realloc)$", re.MULTILINE)
SHA256 = re.compile(r"^(\w+) [tT] aws_lc_\w+_SHA256_Final$", re.MULTILINE)


class ProbeAttributes(ctypes.Structure):
    """The start of Linux's `perf_event_attr`."""

    _fields_ = (
        ("type", ctypes.c_uint32),
        ("size", ctypes.c_uint32),
        ("unused", ctypes.c_uint64 * 6),
        ("uprobe_path", ctypes.c_char_p),
        ("probe_offset", ctypes.c_uint64),
    )


def offsets_of(functions: re.Pattern[str], binary: Path) -> set[int]:
    """The file offsets of the functions whose lines in the output of `nm` match."""
    addresses = functions.findall(subprocess.check_output(["nm", binary], text=True))
    if not addresses:
        raise SystemExit(f"{binary} lacks {functions.pattern}; build with CRETO_PROFILE=dev")
    sections = subprocess.check_output(["readelf", "--sections", "--wide", binary], text=True)
    start, offset = re.findall(r" \.text +PROGBITS +(\w+) (\w+)", sections)[0]
    return {int(address, 16) - int(start, 16) + int(offset, 16) for address in addresses}


class Calls:
    """Counts the calls of some functions in all processes of a binary, with uprobes."""

    def __init__(self, functions: re.Pattern[str], binary: Path) -> None:
        source = int(Path("/sys/bus/event_source/devices/uprobe/type").read_text())
        probe = ProbeAttributes(source, ctypes.sizeof(ProbeAttributes), uprobe_path=bytes(binary))
        syscall = ctypes.CDLL(None, use_errno=True).syscall
        number, no_flags = PERF_EVENT_OPEN[platform.machine()], ctypes.c_ulong(0)
        self.descriptors: list[int] = []
        for offset in offsets_of(functions, binary):
            probe.probe_offset = offset
            for cpu in os.sched_getaffinity(0):
                self.descriptors.append(syscall(number, ctypes.byref(probe), -1, cpu, -1, no_flags))
                if self.descriptors[-1] < 0:
                    raise SystemExit(f"no uprobe on {binary}: {os.strerror(ctypes.get_errno())}")

    def __call__(self) -> int:
        return sum(int.from_bytes(os.read(one, 8), sys.byteorder) for one in self.descriptors)


def loopback_bytes() -> int:
    """The bytes that loopback has carried in this network namespace, with their headers."""
    return int(re.findall(r"\blo: *(\d+)", Path("/proc/self/net/dev").read_text())[0])
