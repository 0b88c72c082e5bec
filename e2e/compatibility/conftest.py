import os
import tarfile
from pathlib import Path

import pytest
from harness import RELEASED, Programs


@pytest.fixture
def programs(tmp_path):
    return Programs(Path(os.environ["CRETO_BINARIES"]), tmp_path / "home")


@pytest.fixture
def saved(tmp_path):
    """What ccc1d406 stored."""
    with tarfile.open(RELEASED / "ccc1d406.tar.xz") as archive:
        archive.extractall(tmp_path / "saved")
    return tmp_path / "saved"
