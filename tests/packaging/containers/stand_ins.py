"""Images from Debian's packages, for a machine that reaches no image registry. Requires: root and debootstrap."""

import tempfile
from pathlib import Path

from harness.containers import Engine
from harness.process import run

# The defaults of the Dockerfile and of deploy/compose/sentinel.
BASE = "docker.io/library/debian:bookworm-slim"
HAPROXY = "docker.io/library/haproxy:2.6"
# What the Dockerfile would install, and Debian 12's HAProxy 2.6.
PACKAGES = "busybox,ca-certificates,netcat-openbsd,haproxy"
# How the official image runs HAProxy.
HAPROXY_SETTINGS = [
    "USER haproxy",
    "STOPSIGNAL SIGUSR1",
    'CMD ["/usr/sbin/haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]',
]


def base(engine: Engine) -> str:
    return f"{engine.image}-debian"


def haproxy(engine: Engine) -> str:
    return f"{engine.image}-haproxy"


def make(engine: Engine) -> None:
    with tempfile.TemporaryDirectory(prefix="balas-stand-in-") as folder:
        root, archive = str(Path(folder, "root")), str(Path(folder, "root.tar"))
        # The mounts of debootstrap end with the namespace, so that removing the folder cannot reach the host's.
        run("unshare", "--mount", "debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", root)
        run("tar", "--create", "--numeric-owner", "--file", archive, "--directory", root, "--exclude=*.deb", ".")
        engine.run("import", archive, base(engine))
        engine.run("import", *(f"--change={setting}" for setting in HAPROXY_SETTINGS), archive, haproxy(engine))
