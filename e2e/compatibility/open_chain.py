"""Makes chains whose nodes the tests can call directly, with the programs of any release."""

from harness import HOST, Programs


def init(programs: Programs, *arguments: object) -> None:
    """Runs `cretoai-node init`. Before 0.10 it made open nodes without being asked to."""
    has_flag = "--anonymous" in programs.run("cretoai-node", "init", "--help")
    flags = ["--anonymous"] if has_flag else []
    programs.run("cretoai-node", "init", f"--host={HOST}", *flags, *arguments)
