"""Exit codes and derived fields against those of each release from 0.3 on."""

import json

import derived_fields
import exit_codes
import pytest
from corrections import EXIT_CODES, FIELDS, Correction
from harness import RELEASED
from releases import RELEASES, since


def recorded(release, kind):
    rows = map(json.loads, (RELEASED / f"{release}.jsonl").read_text().splitlines())
    return {row[kind]: row["values"] for row in rows if kind in row}


def mismatches(old, new, corrections):
    """The changed values that no correction lists, and the corrections that explain not one."""
    changed = [
        (subject, name, new[subject].get(name))
        for subject, values in old.items()
        for name, value in values.items()
        if new[subject].get(name) != value
    ]
    unlisted = [one for one in changed if not any(each.explains(*one) for each in corrections)]
    stale = [each for each in corrections if sum(each.explains(*one) for one in changed) != 1]
    return unlisted + stale


def test_mismatches_has_unlisted_changes_and_stale_corrections():
    old, listed = {"a login": {"actor": "bob"}}, [Correction("login", "actor", "ada")]
    assert not mismatches(old, {"a login": {"actor": "bob", "action": "login"}}, [])
    assert not mismatches(old, {"a login": {"actor": "ada"}}, listed)
    assert mismatches(old, {"a login": {}}, []) == [("a login", "actor", None)]
    assert mismatches(old, {"a login": {"actor": "eve"}}, listed)[0] == ("a login", "actor", "eve")
    assert mismatches(old, old, listed) == listed


@pytest.mark.parametrize("release", since("0.3"))
def test_derived_fields_differ_only_by_the_listed_corrections(programs, release):
    old = recorded(release, "event")
    assert len(old) > 100
    new = derived_fields.derive(programs, list(old))
    assert mismatches(old, new, FIELDS.get(release, [])) == []


@pytest.mark.parametrize("release", [RELEASES["0.4"]])
def test_exit_codes_differ_only_by_the_listed_corrections(programs, history):
    new = {name: {"exit": code} for name, code in exit_codes.observe(programs, history).items()}
    for release in since("0.3"):
        old = recorded(release, "command")
        assert {values["exit"] for values in old.values()} == {0, 1, 2, 3}
        assert mismatches(old, new, EXIT_CODES.get(release, [])) == [], release
