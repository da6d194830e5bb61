"""Shared by the clients: the store's address and files by name."""

import os
from pathlib import Path

BUCKET = os.environ["BUCKET"]
ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
REGION = os.environ["AWS_REGION"]


def files(folder):
    """Every file of a folder by its name there, sorted."""
    root = Path(folder)
    return {str(f.relative_to(root)): f for f in sorted(root.rglob("*")) if f.is_file()}


def write(folder, name, content):
    """Writes a file, and the folders that it lies in."""
    path = Path(folder, name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
