"""Celery with broker and results on one node: all kinds of tasks, and a worker that is killed during a task.

Usage: celery_work.py PORT     The workers import this file, and get the port from BALAS_PORT.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from celery import Celery, chain, chord, group

PORT = os.environ.get("BALAS_PORT") or sys.argv[1]
TIMEOUT_S = 90
# A task that a worker has not acknowledged for so long is given to another worker. Short only for the worker that
# takes over the task of the killed one: on a slow machine, other tasks would be done twice.
VISIBILITY_S = int(os.environ.get("BALAS_VISIBILITY_S", "3600"))
SHORT_VISIBILITY_S = 3

app = Celery("celery_work", broker=f"redis://127.0.0.1:{PORT}/0", backend=f"redis://127.0.0.1:{PORT}/1")
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_prefetch_multiplier=1,
    broker_connection_retry_on_startup=True,
    broker_transport_options={
        "visibility_timeout": VISIBILITY_S,
        "unacked_restore_interval": 1,
        "unacked_restore_throttle": 1,
        # A worker takes this lock each second. By default, one that is killed meanwhile blocks redelivery for five minutes.
        "unacked_mutex_expire": SHORT_VISIBILITY_S,
    },
    result_expires=600,
    task_track_started=True,
)


@app.task
def add(x, y):
    return x + y


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True, max_retries=5)
def succeeds_at_the_third_attempt(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


@app.task
def fails(text):
    raise ValueError(text)


@app.task(bind=True)
def hangs_until_delivered_again(self, marker):
    """Hangs at the first attempt, until the worker is killed."""
    if not self.request.delivery_info.get("redelivered") and not os.path.exists(marker):
        Path(marker).touch()
        while True:
            time.sleep(0.1)
    return "done by another worker"


def start_worker(name, log, visibility_s=VISIBILITY_S):
    command = [sys.executable, "-m", "celery", "--app", "celery_work", "worker", "--hostname", name]
    command += ["--concurrency", "2", "--loglevel", "INFO", "--without-gossip", "--without-mingle"]
    environment = {**os.environ, "BALAS_PORT": PORT, "PYTHONDONTWRITEBYTECODE": "1"}
    environment["BALAS_VISIBILITY_S"] = str(visibility_s)
    # In a new session, so that the worker can be killed with its child processes.
    return subprocess.Popen(
        command, cwd=Path(__file__).parent, env=environment, stdout=log, stderr=log, start_new_session=True
    )


def end(worker, how):
    if worker.poll() is None:
        os.killpg(worker.pid, how) if how == signal.SIGKILL else worker.send_signal(how)
    return worker.wait(timeout=TIMEOUT_S)


def wait_until(condition, complaint):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, complaint
        time.sleep(0.02)


def all_kinds_of_tasks_work():
    assert add.delay(2, 3).get(timeout=TIMEOUT_S) == 5
    assert group(add.s(n, n) for n in range(40))().get(timeout=TIMEOUT_S) == [2 * n for n in range(40)]
    assert chord(add.s(n, 1) for n in range(20))(total.s()).get(timeout=TIMEOUT_S) == 210
    assert chain(add.s(1, 2), add.s(3), add.s(4))().get(timeout=TIMEOUT_S) == 10
    # A group whose results are the input of another task.
    steps = chain(add.s(1, 1), group(add.s(n) for n in range(5)), total.s(), add.s(100))
    assert steps().get(timeout=TIMEOUT_S) == 120
    assert succeeds_at_the_third_attempt.delay().get(timeout=TIMEOUT_S) == 2
    failed = fails.delay("the reason")
    try:
        failed.get(timeout=TIMEOUT_S)
        raise AssertionError("the failure is raised")
    except ValueError as failure:
        assert str(failure) == "the reason" and failed.status == "FAILURE"
    assert add.apply_async((1, 1), countdown=0.5).get(timeout=TIMEOUT_S) == 2


def a_task_of_a_killed_worker_is_done_by_another(worker, folder, log):
    marker = os.path.join(folder, "taken")
    task = hangs_until_delivered_again.delay(marker)
    wait_until(lambda: os.path.exists(marker), "no worker has taken the task")
    assert task.status in ("PENDING", "STARTED")
    end(worker, signal.SIGKILL)
    broker = app.connection().default_channel.client
    queues = ("unacked", "unacked_index", "celery")
    other = start_worker("second@localhost", log, SHORT_VISIBILITY_S)
    try:
        assert task.get(timeout=TIMEOUT_S) == "done by another worker"
        # The result is stored first. A worker that ends before the acknowledgment puts the task back.
        wait_until(lambda: broker.exists(*queues) == 0, "the task is not acknowledged")
    finally:
        # SIGTERM ends a worker when its tasks are done.
        assert end(other, signal.SIGTERM) == 0
    assert broker.exists(*queues) == 0
    assert app.backend.client.ttl(f"celery-task-meta-{task.id}") > 0


def main():
    # If this script is terminated, it ends its worker too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))
    started = time.monotonic()
    with tempfile.TemporaryDirectory() as folder, open(os.path.join(folder, "log"), "w+b") as log:
        worker = start_worker("first@localhost", log)
        try:
            all_kinds_of_tasks_work()
            print(f"tasks: {time.monotonic() - started:.2f} s")
            a_task_of_a_killed_worker_is_done_by_another(worker, folder, log)
            print(f"with a killed worker: {time.monotonic() - started:.2f} s")
        except BaseException:
            log.seek(0)
            print(log.read().decode(errors="replace"))
            raise
        finally:
            end(worker, signal.SIGKILL)


if __name__ == "__main__":
    main()
