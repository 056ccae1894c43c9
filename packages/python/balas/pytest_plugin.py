"""The fixtures, such as `balas_server` and `balas_cluster`. Markers with the same names give their options."""

from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Any, TypeVar

import pytest

from . import BalasError, Cluster, Deployment, Group, SentinelGroup, Server

Kind = TypeVar("Kind", bound=Deployment)
_NAMES = {Server: "balas_server", Cluster: "balas_cluster", Group: "balas_group", SentinelGroup: "balas_sentinel"}
_IN_USE = pytest.StashKey[list[Deployment]]()


class _Pool:
    """Keeps the last deployment of each kind for the next test. Each worker of pytest-xdist has its own."""

    def __init__(self) -> None:
        self.deployments: dict[type, Deployment] = {}
        self._options: dict[type, dict[str, Any]] = {}

    def lend(self, kind: type[Kind], test: pytest.Item) -> Kind:
        options: dict[str, Any] = {"settings": {}}
        # The marker of a function comes first, and overrides those of its class and its module.
        for marker in test.iter_markers(_NAMES[kind]):
            if marker.args:
                raise TypeError(f"the marker {marker.name} takes only keyword arguments")
            settings = {**(marker.kwargs.get("settings") or {}), **options["settings"]}
            options = {**marker.kwargs, **options, "settings": settings}
        deployment = self._reuse(kind, options) or kind(**options)
        self.deployments[kind], self._options[kind] = deployment, options
        test.stash.setdefault(_IN_USE, []).append(deployment)
        return deployment

    def _reuse(self, kind: type[Kind], options: dict[str, Any]) -> Kind | None:
        last = self.deployments.get(kind)
        if not isinstance(last, kind):
            return None
        if options == self._options[kind]:
            # This fails if the last test has stopped the deployment.
            with suppress(BalasError):
                last.reset()
                return last
        last.stop()
        return None


@pytest.fixture(scope="session")
def _balas_pool() -> Iterator[_Pool]:
    pool = _Pool()
    yield pool
    for deployment in pool.deployments.values():
        deployment.stop()


@pytest.fixture
def balas_server(request: pytest.FixtureRequest, _balas_pool: _Pool) -> Server:
    """An empty Redis-compatible server."""
    return _balas_pool.lend(Server, request.node)


@pytest.fixture
def balas_cluster(request: pytest.FixtureRequest, _balas_pool: _Pool) -> Cluster:
    """An empty cluster of three masters with one replica each."""
    return _balas_pool.lend(Cluster, request.node)


@pytest.fixture
def balas_group(request: pytest.FixtureRequest, _balas_pool: _Pool) -> Group:
    """An empty group of three members."""
    return _balas_pool.lend(Group, request.node)


@pytest.fixture
def balas_sentinel(request: pytest.FixtureRequest, _balas_pool: _Pool) -> SentinelGroup:
    """An empty master with two replicas and three Sentinels."""
    return _balas_pool.lend(SentinelGroup, request.node)


@pytest.fixture(scope="session")
def balas_session_server() -> Iterator[Server]:
    """A server for the whole run, which is not reset between tests."""
    with Server() as deployment:
        yield deployment


@pytest.fixture(scope="session")
def balas_session_cluster() -> Iterator[Cluster]:
    """A cluster for the whole run, which is not reset between tests."""
    with Cluster() as deployment:
        yield deployment


@pytest.fixture(scope="session")
def balas_session_group() -> Iterator[Group]:
    """A group for the whole run, which is not reset between tests."""
    with Group() as deployment:
        yield deployment


@pytest.fixture(scope="session")
def balas_session_sentinel() -> Iterator[SentinelGroup]:
    """A Sentinel deployment for the whole run, which is not reset between tests."""
    with SentinelGroup() as deployment:
        yield deployment


def pytest_configure(config: pytest.Config) -> None:
    for kind, name in _NAMES.items():
        config.addinivalue_line("markers", f"{name}(**options): the arguments of balas.{kind.__name__} for {name}")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Adds the logs of the nodes to the report of a failure, also for deployments from the user's own fixtures."""
    report: pytest.TestReport = (yield).get_result()
    if not report.failed:
        return
    values = [*item.stash.get(_IN_USE, []), *(getattr(item, "funcargs", None) or {}).values()]
    for deployment in dict.fromkeys(value for value in values if isinstance(value, Deployment)):
        with suppress(BalasError):
            report.sections.append((f"Captured log of {deployment}", deployment.logs()))
