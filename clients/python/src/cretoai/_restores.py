"""The place at which a reader goes on after the ledger was restored from a backup."""

from typing import Any

from ._responses import Refused

# Names the chain of the positions in a response.
CHAIN_HEADER = "x-creto-chain"


class ChainRestored(UserWarning):
    """A restore has discarded records that a reader had passed, so it resumes at an earlier one."""

    def __init__(self, chain: str, start: int) -> None:
        super().__init__(
            f"the ledger was restored; resuming at record {start} of chain {chain}. What was read "
            "from that record on is gone, or comes again under other ids"
        )
        self.chain = chain
        """The id of the restored chain."""
        self.start = start
        """The first record that the restore has not taken from the reader's chain."""

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.chain, self.start)


def restore_of(refused: Refused) -> ChainRestored | None:
    """The place to resume, if the request had a position that a restore has discarded."""
    resume = refused.problem.get("resume")
    return None if resume is None else ChainRestored(resume["chain"], resume["from"])
