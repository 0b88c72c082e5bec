import os
import tarfile
from pathlib import Path

import pytest
from harness import RELEASED, Programs


@pytest.fixture
def programs(tmp_path):
    return Programs(Path(os.environ["CRETO_BINARIES"]), tmp_path / "home")


@pytest.fixture(params=["ccc1d406", "23c1703a"])
def release(request):
    return request.param


@pytest.fixture
def saved(release, tmp_path):
    """What that release stored."""
    with tarfile.open(RELEASED / f"{release}.tar.xz") as archive:
        archive.extractall(tmp_path / "saved")
    return tmp_path / "saved"
