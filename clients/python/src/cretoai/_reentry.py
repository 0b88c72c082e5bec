"""What the current thread is doing for a handler, so that its own records cause no recursion.

A context variable holds this, because it is separate for threads and for gevent's greenlets.
"""

import logging
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field


@dataclass
class Scope:
    """A block in which a thread emits or delivers records."""

    # Whether the records that are logged in it are caused by delivering other records.
    is_muted: bool
    # Otherwise they wait here for its end. They come from signal handlers, for example.
    deferred: list[tuple[logging.Handler, logging.LogRecord]] = field(default_factory=list)
    # A thread or task that inherits a copy of the context is not in the block.
    owner: int | None = None


SCOPE: ContextVar[Scope | None] = ContextVar("cretoai_scope", default=None)


def current_scope() -> Scope | None:
    """The innermost scope that this thread is in."""
    scope = SCOPE.get()
    return scope if scope and scope.owner == threading.get_ident() else None


@contextmanager
def within(scope: Scope) -> Iterator[None]:
    """Runs a block in a scope."""
    token = SCOPE.set(scope)
    try:
        scope.owner = threading.get_ident()
        yield
    finally:
        scope.owner = None
        SCOPE.reset(token)


def muted(condition: bool = True) -> AbstractContextManager[None]:
    """Makes all `LedgerHandler`s leave out this thread's records, if `condition` holds."""
    return within(Scope(is_muted=True)) if condition else nullcontext()
