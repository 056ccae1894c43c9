"""Builds the image, and tests it and the Compose files of deploy/ with Docker or Podman.

The variable HAPROXY_IMAGE selects another image of HAProxy.
"""

import argparse
import ctypes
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
import stand_ins
from harness import ROOT
from harness.containers import Engine, step
from harness.process import run
from harness.waiting import Failure, require

PARTS: dict[str, Callable[[Engine], None]] = {"image": image.test, "cluster": cluster.test, "sentinel": sentinel.test}
# The version in Debian 12 cannot read the network aliases of deploy/compose/sentinel.
PODMAN_COMPOSE = "podman-compose==1.6.0"
CLONE_NEWNET = 0x40000000


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/packaging/containers/run", description=__doc__)
    parser.add_argument("--binary", type=Path, help="put this program into the image, instead of compiling one")
    parser.add_argument("--base-image", help="the image to build on, instead of debian:bookworm-slim")
    parser.add_argument("--rust-image", help="the image to compile in, instead of rust:1-bookworm")
    parser.add_argument("--stand-ins", action="store_true", help="make images with debootstrap if a pull fails")
    parser.add_argument("--engine", choices=["docker", "podman"], help="by default, the first that works")
    parser.add_argument("--only", choices=PARTS, action="append", help="run only this part")
    parser.add_argument("--upgrade-from", type=Path, metavar="SOURCE", help="instead, test the upgrade from this tree")
    parser.add_argument("--upgrade-binary", type=Path, help="the program of that release, instead of compiling one")
    options = parser.parse_args()
    if options.stand_ins and (not options.binary or (options.upgrade_from and not options.upgrade_binary)):
        parser.error("--stand-ins cannot compile: pass --binary, and with --upgrade-from also --upgrade-binary")
    return options


def build(engine: Engine, options: argparse.Namespace, tag: str, source: Path, binary: Path | None) -> None:
    command = ["build", "--tag", tag]
    if options.base_image == stand_ins.base(engine):
        command += ["--network", "none"]
    for name, value in [("BASE_IMAGE", options.base_image), ("RUST_IMAGE", options.rust_image)]:
        if value:
            command += ["--build-arg", f"{name}={value}"]
    with tempfile.TemporaryDirectory() as folder:
        if binary:
            shutil.copy(binary, Path(folder, "balas"))
            command += ["--build-context", f"binary={folder}"]
        engine.run(*command, str(source), timeout=3600)


def install_podman_compose() -> str:
    """Returns the path of the program."""
    venv = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "podman-compose").resolve()
    if not (venv / "bin/pip").exists():
        run(sys.executable, "-m", "venv", str(venv))
    run(str(venv / "bin/pip"), "install", PODMAN_COMPOSE)
    return str(venv / "bin/podman-compose")


def enter_new_network() -> None:
    """Keeps the bridges and firewall rules of Podman out of the host's network."""
    require(ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0, "cannot create a network namespace")
    run("ip", "link", "set", "lo", "up")


def main() -> None:
    options = arguments()
    # SIGTERM cleans up, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if not Path("/run/systemd/system").exists() and shutil.which("runc"):
        os.environ.setdefault("CONTAINERS_CONF", str(Path(__file__).with_name("podman-without-systemd.conf")))
    engine = Engine.find(options.engine, prefix=f"balastest{os.getpid()}")
    if engine.program == "podman":
        engine.podman_compose = install_podman_compose()
    old_image = f"{engine.image}-old"
    base, haproxy = options.base_image or stand_ins.BASE, os.environ.get("HAPROXY_IMAGE", stand_ins.HAPROXY)
    replaced: list[str] = []
    try:
        if options.stand_ins:
            replaced = [name for name in (base, haproxy) if not engine.has_or_pulls(name)]
        if replaced:
            with step(f"make stand-ins for {' and '.join(replaced)}"):
                stand_ins.make(engine)
        if base in replaced:
            options.base_image = stand_ins.base(engine)
        if haproxy in replaced:
            os.environ["HAPROXY_IMAGE"] = stand_ins.haproxy(engine)
        with step(f"build the image with {engine.program}"):
            build(engine, options, engine.image, ROOT, options.binary)
        if options.upgrade_from:
            with step("build the image of the earlier release"):
                build(engine, options, old_image, options.upgrade_from, options.upgrade_binary)
        if replaced and engine.program == "podman":
            enter_new_network()
        for part in options.only or ([] if options.upgrade_from else PARTS):
            print(f"== {part}", flush=True)
            PARTS[part](engine)
        if options.upgrade_from:
            print("== upgrade", flush=True)
            sentinel.test_upgrade(engine, options.upgrade_from.resolve(), old_image)
    finally:
        for tag in [engine.image, old_image, stand_ins.haproxy(engine), stand_ins.base(engine)]:
            engine.attempt("rmi", tag)
    print(f"All passed, with stand-ins for {' and '.join(replaced)}." if replaced else "All passed.")


if __name__ == "__main__":
    try:
        main()
    except (Failure, OSError) as failure:
        sys.exit(f"FAILED: {failure}")
    except KeyboardInterrupt:
        sys.exit("Interrupted.")
