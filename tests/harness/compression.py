"""With BALAS_COMPRESSION=yes, each server that has `value-compression` runs with it."""

import functools
import os
from pathlib import Path

DIRECTIVE = "value-compression"


@functools.cache
def compression_directives(program: Path) -> tuple[str, ...]:
    """Stock servers and earlier releases would refuse to start with the directive."""
    is_wanted = os.environ.get("BALAS_COMPRESSION") == "yes"
    return (f"{DIRECTIVE} yes",) if is_wanted and DIRECTIVE.encode() in program.read_bytes() else ()
