"""A real S3 server on loopback, with the bucket `backups`."""

import os
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from random import SystemRandom

from harness import ROOT
from harness.process import Process
from harness.waiting import ServerFailure, require, wait_until

# In the folder of the stock servers.
SEAWEEDFS = "seaweedfs/bin/weed"
PORTS = 8


def _sockets(port: int) -> list[Path]:
    """SeaweedFS names these after its ports, so servers in different networks need different ports, too."""
    return [path for own in range(port, port + PORTS) for path in Path("/tmp").glob(f"seaweedfs-*-grpc-{own}.sock")]


def _status(port: int, method: str, path: str, body: str = "") -> int:
    try:
        with closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request(method, path, body)
            return connection.getresponse().status
    except OSError as error:
        raise ServerFailure(f"SeaweedFS does not answer: {error}") from error


class Store:
    """Requires: this process has a network of its own."""

    def __init__(self, folder: Path, peers: Path) -> None:
        ports = iter(lambda: SystemRandom().randrange(1024, 6000, PORTS), None)
        self._port = next(port for port in ports if not _sockets(port))
        self.environment = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self._port}",
            "AWS_ACCESS_KEY_ID": "tester",
            "AWS_SECRET_ACCESS_KEY": "sesame",
        }
        folder.mkdir()
        variables = os.environ | {"BALAS_PEERS": str(peers)}
        self.process = Process([ROOT / "tests/s3-server", str(self._port)], folder, folder / "log", variables)

    def wait_until_ready(self) -> None:
        require(self.process.poll() is None, "SeaweedFS has ended or is missing. tests/run --all installs it")
        wait_until("the bucket exists", lambda: _status(self._port + 1, "PUT", "/buckets/backups/ready", "yes") == 201)
        wait_until("S3 answers", lambda: _status(self._port, "GET", "/status") == 200)

    def close(self) -> None:
        self.process.kill()
        for path in _sockets(self._port):
            path.unlink()
