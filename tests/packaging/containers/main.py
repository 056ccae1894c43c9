"""Builds the image, and tests it and the Compose files of deploy/ with Docker or Podman.

The variable HAPROXY_IMAGE selects another image of HAProxy.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import cluster
import image
import sentinel
from harness import ROOT
from harness.containers import Engine, step
from harness.waiting import Failure

PARTS: dict[str, Callable[[Engine], None]] = {"image": image.test, "cluster": cluster.test, "sentinel": sentinel.test}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/packaging/containers/run", description=__doc__)
    parser.add_argument("--binary", type=Path, help="put this program into the image, instead of compiling one")
    parser.add_argument("--base-image", help="the image to build on, instead of debian:bookworm-slim")
    parser.add_argument("--rust-image", help="the image to compile in, instead of rust:1-bookworm")
    parser.add_argument("--engine", choices=["docker", "podman"], help="by default, the first that works")
    parser.add_argument("--only", choices=PARTS, action="append", help="run only this part")
    parser.add_argument("--upgrade-from", type=Path, metavar="SOURCE", help="instead, test the upgrade from this tree")
    parser.add_argument("--upgrade-binary", type=Path, help="the program of that release, instead of compiling one")
    return parser.parse_args()


def build(engine: Engine, options: argparse.Namespace, tag: str, source: Path, binary: Path | None) -> None:
    command = ["build", "--tag", tag]
    for name, value in [("BASE_IMAGE", options.base_image), ("RUST_IMAGE", options.rust_image)]:
        if value:
            command += ["--build-arg", f"{name}={value}"]
    with tempfile.TemporaryDirectory() as folder:
        if binary:
            shutil.copy(binary, Path(folder, "balas"))
            command += ["--build-context", f"binary={folder}"]
        engine.run(*command, str(source), timeout=3600)


def main() -> None:
    options = arguments()
    # SIGTERM cleans up, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    engine = Engine.find(options.engine, prefix=f"balastest{os.getpid()}")
    old_image = f"{engine.image}-old"
    try:
        with step(f"build the image with {engine.program}"):
            build(engine, options, engine.image, ROOT, options.binary)
        for part in options.only or ([] if options.upgrade_from else PARTS):
            print(f"== {part}", flush=True)
            PARTS[part](engine)
        if options.upgrade_from:
            print("== upgrade", flush=True)
            source = options.upgrade_from.resolve()
            with step("build the image of the earlier release"):
                build(engine, options, old_image, source, options.upgrade_binary)
            sentinel.test_upgrade(engine, source, old_image)
    finally:
        for tag in [engine.image, old_image]:
            engine.attempt("rmi", tag)
    print("All passed.")


if __name__ == "__main__":
    try:
        main()
    except (Failure, OSError) as failure:
        sys.exit(f"FAILED: {failure}")
    except KeyboardInterrupt:
        sys.exit("Interrupted.")
