"""The configuration of the nodes, Sentinels, clients and tools of a life."""

import ssl
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from faults.client import Client
from faults.deployment import QUORUM, SENTINELS, SERVER_PORT, Deployment, Persistence, address_of, port_of
from harness import ROOT
from harness.process import run
from harness.waiting import ServerFailure
from life.scenario import FEWEST_SHARDS, Feature, Scenario

# In memory, and seen only by this life.
FOLDER = Path("/run/life")
CA, CERTIFICATE, KEY = (FOLDER / name for name in ("ca.crt", "node.crt", "node.key"))
NODES = tuple(f"a{number}" for number in range(30))
CACHE_BYTES = 9 << 20
PASSWORD = "password"
ADMIN, APPLICATION, NODE, GUEST = "admin", "application", "node", "guest"
RIGHTS = {
    ADMIN: "~* &* +@all",
    APPLICATION: "~app:* &app:* +@all -@dangerous",
    NODE: "~* +ping +psync +replconf +info +cluster|myid +cluster|syncslots +ft._shard +ft._merge +ft._purge",
}


def endpoint(host: str) -> str:
    return f"{address_of(host)}:{port_of(host)}"


HOST_AT = {endpoint(host): host for host in NODES}


@dataclass(frozen=True, kw_only=True)
class Settings(Deployment):
    scenario: Scenario
    disk_bytes: int = 512 << 20

    @staticmethod
    def of(scenario: Scenario) -> "Settings":
        lines = (ROOT / "configs" / scenario.config).read_text().splitlines()
        (timeout,) = (int(line.split()[1]) // 1000 for line in lines if line.startswith("cluster-node-timeout "))
        directives = tuple(line for line in lines if not line.startswith(("#", "port ", "bind ", "protected-mode ")))
        return Settings(True, 1, timeout, Persistence.EVERYSEC, directives=directives, scenario=scenario)

    def has(self, feature: Feature) -> bool:
        return feature in self.scenario.features

    @property
    def databases(self) -> range:
        return range(1 + self.has(Feature.DATABASES))

    @property
    def sentinels(self) -> list[str]:
        return list(SENTINELS) if self.has(Feature.SENTINELS) else []

    def write_users(self, host: str) -> None:
        users = [f"user {name} on >{PASSWORD} {rights}\n" for name, rights in RIGHTS.items()]
        (FOLDER / f"{host}.acl").write_text("".join(["user default off\n", *users]))

    def write_files(self) -> None:
        FOLDER.mkdir()
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        signed = f"-CA {CA} -CAkey {FOLDER}/ca.key -addext basicConstraints=CA:FALSE"
        run(*f"{request} -subj /CN=ca -keyout {FOLDER}/ca.key -out {CA}".split())
        run(*f"{request} -subj /CN=node -keyout {KEY} -out {CERTIFICATE} {signed}".split())

    def config(self, host: str) -> list[str]:
        lines = super().config(host)
        if self.has(Feature.TLS):
            lines += ["port 0", f"tls-port {port_of(host)}", "tls-replication yes", "tls-cluster yes"]
            lines += [f"tls-cert-file {CERTIFICATE}", f"tls-key-file {KEY}", f"tls-ca-cert-file {CA}"]
        return lines + ([f"aclfile {FOLDER}/{host}.acl"] if self.has(Feature.USERS) and host not in SENTINELS else [])

    def _server_config(self, host: str) -> list[str]:
        of_feature = {
            # `evictions.py` switches to the policy of the file while it watches a node.
            Feature.FULL_CACHE: [
                f"maxmemory {CACHE_BYTES}",
                "maxmemory-policy volatile-lru",
                "repl-backlog-size 1mb",
            ],
            Feature.SYNC: ["replication-mode sync", f"min-sync-replicas {self.scenario.min_sync_replicas}"],
            Feature.USERS: [f"masteruser {NODE}", f"masterauth {PASSWORD}"],
            Feature.THREADS: ["io-threads 3"],
            Feature.DATABASES: ["cluster-databases 2"],
        }
        further = [line for feature in self.scenario.features for line in of_feature.get(feature, [])]
        return [*self.directives, "enable-debug-command yes", *further]

    def _sentinel_config(self, host: str) -> list[str]:
        options = {"down-after-milliseconds": "5000", "failover-timeout": "15000"}
        options |= {"auth-user": ADMIN, "auth-pass": PASSWORD} if self.has(Feature.USERS) else {}
        return [
            f"sentinel {name} {master} {value}"
            for master in NODES[:FEWEST_SHARDS]
            for name, value in [("monitor", f"{address_of(master)} {SERVER_PORT} {QUORUM}"), *options.items()]
        ]

    @property
    def tool_environment(self) -> dict[str, str]:
        login = {"BALASCLI_USER": ADMIN, "REDISCLI_AUTH": PASSWORD} if self.has(Feature.USERS) else {}
        tls = {"TLS": "yes", "CACERT": CA, "CERT": CERTIFICATE, "KEY": KEY} if self.has(Feature.TLS) else {}
        return login | {f"BALASCLI_{name}": str(value) for name, value in tls.items()}

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(CA)
        context.load_cert_chain(CERTIFICATE, KEY)
        return context

    def connect(self, host: str, user: str, timeout_seconds: float, database: int = 0) -> Client:
        client = Client(host, timeout_seconds)
        try:
            if self.has(Feature.TLS):
                client.start_tls(self._tls)
            if self.has(Feature.USERS) and host not in SENTINELS:
                client.ask("AUTH", user, PASSWORD)
            if database:
                client.ask("SELECT", database)
        except (OSError, ServerFailure):
            client.close()
            raise
        return client
