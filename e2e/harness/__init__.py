"""Runs Creto's programs on loopback, for every suite and benchmark that is written in Python."""

from .chain import configure_node, gateway_arguments, node_arguments, token_entry
from .clock import now
from .http import Response, body_of, request, serving
from .processes import ProcessGroup, background, preloadable, wait_for
from .programs import API, HOST, RELEASED, ROOT, Programs

__all__ = [
    "API",
    "HOST",
    "ProcessGroup",
    "Programs",
    "RELEASED",
    "ROOT",
    "Response",
    "background",
    "body_of",
    "configure_node",
    "gateway_arguments",
    "node_arguments",
    "now",
    "preloadable",
    "request",
    "serving",
    "token_entry",
    "wait_for",
]
