"""The releases that have a fixture.

Usage: releases.py [RELEASE]

Prints the commit of a version or of a longer or shorter hash. The default is the newest release.
"""

import sys

RELEASES = {
    "0.1": "ccc1d406",
    "0.2": "23c1703a",
    "0.3": "c3529222",
    "0.4": "78b17372",
    "0.5": "b0f36f16",
    "0.6": "1af9391f",
    "0.7": "a21f7270",
    "0.8": "f8387b4a",
    "0.9": "4234a4c4",
}


def since(version: str) -> list[str]:
    """The commits of a release and of the later ones."""
    return list(RELEASES.values())[list(RELEASES).index(version) :]


def commit_of(release: str) -> str:
    for version, commit in reversed(RELEASES.items()):
        is_hash = len(release) >= 7 and commit.startswith(release[: len(commit)])
        if is_hash or release.removeprefix("v") in ("", version, f"{version}.0"):
            return commit
    known = ", ".join(f"{version} ({commit})" for version, commit in RELEASES.items())
    raise SystemExit(f"error: {release} is no release; use one of {known}")


if __name__ == "__main__":
    print(commit_of("".join(sys.argv[1:])))
