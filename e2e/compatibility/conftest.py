import os
import tarfile
from pathlib import Path

import pytest
from harness import RELEASED, Programs
from history import opened
from releases import since


@pytest.fixture
def programs(tmp_path):
    return Programs(Path(os.environ["CRETO_BINARIES"]), tmp_path / "home")


@pytest.fixture
def unencrypted(monkeypatch):
    """Allows a new archive without a key. Earlier releases ignore the variable."""
    monkeypatch.setenv("CRETO_BACKUP_UNENCRYPTED", "true")


@pytest.fixture(params=since("0.1"))
def release(request):
    return request.param


@pytest.fixture
def saved(release, tmp_path):
    """What that release stored."""
    with tarfile.open(RELEASED / f"{release}.tar.xz") as archive:
        archive.extractall(tmp_path / "saved")
    return tmp_path / "saved"


@pytest.fixture
def history(programs, saved, tmp_path):
    """That release's pruned chain, with its bucket and witness running."""
    with opened(programs, saved / "history", tmp_path) as history:
        yield history
