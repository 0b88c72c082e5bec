"""Seeded queries, each with a plain test of the events that it must find."""

from collections.abc import Callable
from random import Random

from model import WORDS, Event

Query = tuple[str, Callable[[Event], bool]]


def quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def term(random: Random, events: list[Event]) -> Query:
    word, sent_ms = random.choice(WORDS), random.choice(events).sent_ms
    terms: list[Query] = [
        (quoted(word.upper()), lambda event: event.word == word),
        (f"word:{quoted(word)}", lambda event: event.word == word),
        (f"contains:{quoted(word[1:])}", lambda event: event.word == word),
        (f"sent:>={sent_ms}", lambda event: event.sent_ms >= sent_ms),
        (str(sent_ms), lambda event: event.sent_ms == sent_ms),
    ]
    return random.choice(terms)


def random_query(random: Random, events: list[Event]) -> Query:
    (left, is_left), (right, is_right) = term(random, events), term(random, events)
    queries: list[Query] = [
        (left, is_left),
        (f"({left} OR {right})", lambda event: is_left(event) or is_right(event)),
        (f"{left} AND NOT {right}", lambda event: is_left(event) and not is_right(event)),
    ]
    return random.choice(queries)
