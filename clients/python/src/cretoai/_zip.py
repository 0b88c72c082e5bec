"""Opens a ZIP file, if the verifiers of all languages read it alike."""

import os
import struct
from typing import BinaryIO
from zipfile import BadZipFile, ZipFile, ZipInfo

from .encoding import refuse
from .extract import EXTRACT_MAGIC

MAX_MEMBERS = 1000
NOT_ZIP = "the bundle is not a ZIP file, or is cut short"
AN_EXTRACT = "this is an extract, not a bundle; check it with `cretoai verify`"
AMBIGUOUS = (
    "the bundle has other data before its files, or is several ZIP files; ask for the original"
)
# The end record with the longest comment, and the two records of ZIP64 before it.
TAIL_BYTES = 22 + 0xFFFF + 76
UTF8_NAME = 0x800


def name_of(member: ZipInfo) -> str:
    """Many programs write UTF-8 without saying so."""
    name = member.orig_filename
    return name if member.flag_bits & UTF8_NAME else name.encode("cp437").decode(errors="replace")


def open_zip(file: BinaryIO) -> ZipFile:
    """The list of members must end at the last end record."""
    file.seek(0)
    if file.read(len(EXTRACT_MAGIC)) == EXTRACT_MAGIC:
        refuse(AN_EXTRACT, "input")
    start = file.seek(max(file.seek(0, os.SEEK_END) - TAIL_BYTES, 0))
    tail = file.read(TAIL_BYTES)
    end, fields = tail[:-18].rfind(b"PK\5\6"), "<10xHII"
    if end < 0:
        refuse(NOT_ZIP)
    if end >= 76 and tail.startswith(b"PK\6\7", end - 20):
        end, fields = end - 76, "<32xQQQ"
    count, size, offset = struct.unpack_from(fields, tail, end)
    if offset + size != start + end:
        refuse(AMBIGUOUS)
    if count > MAX_MEMBERS:
        refuse(f"the bundle has more than {MAX_MEMBERS} files")
    try:
        archive = ZipFile(file)
    except BadZipFile, UnicodeDecodeError, NotImplementedError:
        refuse(NOT_ZIP)
    members = archive.infolist()
    if len(members) != count or any(member.compress_size > offset for member in members):
        refuse(NOT_ZIP)
    if len(set(map(name_of, members))) < count:
        refuse("the bundle has two files of one name")
    return archive
