"""Reads the manifests in config/samples."""

from typing import Any

import yaml  # type: ignore[import-untyped]

from .programs import ROOT


def production_sample() -> Any:
    """Returns production.yaml with a list of clients, to which a test can add its own.

    These are the default clients, except that the auditor reads the tests' topics too.
    """
    resource = yaml.safe_load((ROOT / "config/samples/production.yaml").read_text())
    resource["spec"]["api"]["clients"] = [
        {"name": "shipper", "roles": ["submit"], "topics": ["audit"]},
        {"name": "auditor", "roles": ["read", "extract"], "topics": ["*"]},
        {"name": "monitor", "roles": ["monitor"]},
    ]
    return resource
