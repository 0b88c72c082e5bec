"""The fields that a build derives from sample events."""

import json
from pathlib import Path
from typing import Any

from harness import ROOT, Programs

# It has each key of the format that `cretoai fields` reads.
PROFILES = r"""
- name: billing
  when: [{kind: invoice, void: false}, {kind: {pattern: '^credit'}}]
  roots: [detail]
  empty: ['-']
  actor: [[clerk.login, clerk.id], robot, {path: badge, also: true, value: 'badge {}'}]
  action: {path: [kind, operation], join: .}
  outcome: code
  result: {path: code, map: {'0': success, '4*': denied, '*': failure}}
  target: {path: /document/0, pattern: '\d+', when: {kind: invoice}}
  address: terminal
  time: booked
  timeFormat: '%d.%m.%Y %H:%M'
  zone: Europe/Berlin
- name: door
  patterns: {pattern: '^door (?P<door>\S+): (?P<rest>.*)', did: opened}
  pairs: true
  actor: by
  action: did
  target: door
- {name: relay, when: {relayed: true}, unwrap: relayed, program: origin, zone: UTC, year: 2024}
"""
EVENTS = [
    '{"kind":"invoice","operation":"book","clerk":{"login":"ada","id":7},"badge":4,"code":41,'
    '"document":["no. 17"],"detail":{"terminal":"192.0.2.1:80"},"booked":"01.03.2024 13:00"}',
    '{"kind":"credit note","clerk":{"login":"-"},"robot":"batch","code":0}',
    "door north: by=ada at=noon",
    '{"relayed":"Mar  1 12:00:00 web sshd[7]: Invalid user eve from 192.0.2.1 port 5100"}',
]


def samples() -> list[str]:
    """The events of the tests of the shipped profiles, without the expected rows between them."""
    files = sorted(ROOT.glob("crates/search/tests/it/samples/*.txt"))
    lines = [line for file in files for line in file.read_text().split("\n")]
    return [line for line in lines if line and not line.startswith("#")][::2]


def derive(programs: Programs, events: list[str], *flags: str) -> dict[str, Any]:
    """The fields that have a value, by their event."""
    file = programs.home.with_suffix(".events")
    file.write_text("\n".join(events))
    rows = programs.run("cretoai", "-ojson", "fields", "--format=lines", file, *flags).splitlines()
    fields = ({name: value for name, value in json.loads(row).items() if value} for row in rows)
    return dict(zip(events, fields, strict=True))


def record_profiles(programs: Programs, directory: Path) -> None:
    (directory / "profiles.yaml").write_text(PROFILES)
    fields = derive(programs, EVENTS, f"--profile={directory}/profiles.yaml")
    (directory / "profiles.json").write_text(json.dumps(fields, indent=1))
