"""A busy host: the server has one core, which other processes want too."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

# It ends by itself if the comparison is killed.
COMPETITOR = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(100_000))"


@contextmanager
def on_one_core() -> Iterator[None]:
    """Confines the processes that this thread starts meanwhile, always to the same core."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def start_competitors(cleanup: ExitStack, count: int) -> None:
    with on_one_core():
        for _ in range(count):
            process = cleanup.enter_context(subprocess.Popen([sys.executable, "-c", COMPETITOR]))
            cleanup.callback(process.kill)
