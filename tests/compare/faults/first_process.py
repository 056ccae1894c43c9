"""The first process of the namespaces that `sandbox.py` creates. It calls a function, and prints the result."""

import os
import pickle
import sys
import threading
import traceback
from contextlib import suppress

# The hosts mostly wait. With a higher priority, other work on the machine hardly delays them.
NICENESS = -10


def _end_with_parent() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def _end_after_defect(defect: threading.ExceptHookArgs) -> None:
    traceback.print_exception(defect.exc_value)
    os._exit(1)


def main() -> None:
    if os.getpid() != 1:
        sys.exit("This changes the network and the mounts, so it runs only in the namespaces of `tests/compare/run`.")
    trial = pickle.load(sys.stdin.buffer)
    threading.excepthook = _end_after_defect
    threading.Thread(target=_end_with_parent, daemon=True).start()
    with suppress(PermissionError):
        os.nice(NICENESS)
    pickle.dump(trial(), sys.stdout.buffer)
    sys.stdout.flush()
    # The kernel then ends all other processes, and removes the namespaces.
    os._exit(0)


if __name__ == "__main__":
    main()
