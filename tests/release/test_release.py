"""Which checks .ci/release runs, and when it keeps their results."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from harness import ROOT
from harness.waiting import wait_until

SCRIPTS = {
    "tests": ".ci/run",
    "upgrade": "tests/old_releases/upgrade",
    "redis-suite": "tests/redis-suite/run",
    "containers": "tests/packaging/containers/run",
    "chart": "tests/packaging/deploy/kubernetes/run",
    "deb": "tests/packaging/install/run",
    "rustdoc": "tests/rustdoc",
    "advisories": "tests/advisories",
    "simulation": "tests/simulation/run",
    "fuzzing": "tests/fuzz/run",
}
OTHER_FILES = """.dockerignore Cargo.lock Cargo.toml Dockerfile LICENSE README.md configs/a deny.toml deploy/a main.rs
    docs/a.md docs/tasks/kubernetes.md packages/a tests/cargo-deny.txt tests/harness/a tests/s3-server tests/setup.sh"""
OF_BINARY = {"upgrade", "redis-suite", "containers", "chart", "deb", "mixed-cluster", "soak"}
OF_CODE = {"tests", "rustdoc", "simulation", "fuzzing"}
# Logs its name, and then does what the test has put into a file of that name.
CHECK = 'echo "$name" >>"$WORK/ran"; if [ -e "$WORK/$name" ]; then . "$WORK/$name"; fi'
SOAK_CHECKS = "import unittest\nclass Checks(unittest.TestCase):\n    def test(self): pass\n"


class Release(unittest.TestCase):
    def setUp(self) -> None:
        self.work = Path(tempfile.mkdtemp(prefix="balas-release-"))
        self.addCleanup(shutil.rmtree, self.work)
        self.env = {
            "PATH": f"{self.work / 'bin'}:{os.environ['PATH']}",
            "WORK": str(self.work),
            "CARGO_TARGET_DIR": str(self.work / "target"),
            "BALAS_PREVIOUS": str(self.work / "previous"),
            "REDIS_SOURCE": str(self.work / "redis"),
        }
        for name, path in SCRIPTS.items():
            self.script(f"repo/{path}", f"name={name}; {CHECK}")
        self.script("repo/tests/compare/run", f'name=mixed-cluster; [ "$1" = --life ] || name=soak; {CHECK}')
        self.write("repo/tests/compare/soak/test_checks.py", SOAK_CHECKS)
        self.script("bin/cargo", f'name=build; {CHECK}; install -D main.rs "$CARGO_TARGET_DIR/dist/balas"')
        for program in ["bin/rustc", "bin/cc", "bin/date", "previous", "redis/runtest"]:
            self.script(program, "echo 1")
        for path in ["redis/tests/a", "redis/utils/a", "redis/a.conf", *(f"repo/{p}" for p in OTHER_FILES.split())]:
            self.write(path, "1")
        self.command = shutil.copy(ROOT / ".ci/release", self.work / "repo/.ci/release")
        self.git("init")
        self.commit()

    def write(self, path: str, text: str) -> None:
        (self.work / path).parent.mkdir(parents=True, exist_ok=True)
        (self.work / path).write_text(text)

    def script(self, path: str, text: str) -> None:
        self.write(path, f"#!/bin/sh\nset -e\n{text}\n")
        (self.work / path).chmod(0o755)

    def git(self, *arguments: str) -> None:
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
        subprocess.run(command, cwd=self.work / "repo", env=self.env, check=True, capture_output=True)

    def commit(self) -> None:
        self.git("add", "--all")
        self.git("commit", "--message", "change")

    def release(self, *arguments: str, code: int) -> set[str]:
        """Returns the checks that have run, and keeps the output."""
        self.write("ran", "")
        result = subprocess.run([self.command, *arguments], env=self.env, capture_output=True, text=True, check=False)
        self.output = result.stdout + result.stderr
        self.assertEqual(result.returncode, code, self.output)
        ran = (self.work / "ran").read_text().split()
        self.assertCountEqual(ran, set(ran))
        return set(ran)

    def row(self, check: str) -> str:
        return " ".join(re.findall(f"^{check} (.*)", self.output, re.MULTILINE)[-1].split())

    def outdated(self) -> set[str]:
        self.assertEqual(self.release("--status", code=1), set())
        return set(re.findall(r"^(\S+) +outdated", self.output, re.MULTILINE))

    def pass_all(self) -> None:
        self.release("tests", code=0)
        self.release(code=0)

    def set_seconds(self, check: str, seconds: int) -> None:
        file = self.work / f"target/release-checks/{check}.result"
        verdict, key, _, commit = file.read_text().split()
        file.write_text(f"{verdict} {key} {seconds} {commit}\n")

    def test_each_check_runs_once_and_the_tests_are_only_required(self) -> None:
        self.assertEqual(self.release(code=1), {"build", "advisories"} | OF_BINARY | OF_CODE - {"tests"})
        self.assertEqual(self.row("tests"), "not run 70:00")
        self.assertEqual(self.release("tests", code=0), {"tests"})
        self.assertEqual(self.release("soak", code=0), {"soak"})
        del self.env["BALAS_PREVIOUS"], self.env["REDIS_SOURCE"]
        self.assertEqual(self.release(code=0), set())

    def test_a_commit_outdates_only_the_checks_that_use_its_files(self) -> None:
        self.pass_all()
        for path, checks in {
            "README.md": {"tests", "deb"},
            "docs/tasks/kubernetes.md": {"tests", "deb", "chart"},
            "tests/redis-suite/known.txt": OF_CODE | {"redis-suite"},
            "server/README.md": OF_CODE | OF_BINARY | {"build"},
        }.items():
            with self.subTest(path):
                self.write(f"repo/{path}", "2")
                self.commit()
                self.assertEqual(self.outdated(), checks)
                self.git("reset", "--hard", "HEAD~")

    def test_results_follow_the_bytes_of_the_binary(self) -> None:
        self.pass_all()
        self.write("repo/server/tests.rs", "2")
        self.commit()
        self.assertEqual(self.release(code=1), {"build", "deb"} | OF_CODE - {"tests"})
        self.write("repo/main.rs", "2")
        self.commit()
        self.assertEqual(self.release("soak", code=0), {"build", "soak"})
        self.assertEqual(self.outdated(), OF_CODE | OF_BINARY - {"soak"})
        (self.work / "target/release-checks/balas").unlink()
        self.assertEqual(self.outdated(), OF_CODE | OF_BINARY | {"build"})

    def test_inputs_outside_the_repository_count(self) -> None:
        self.pass_all()
        checks: set[str] = set()
        for path, more in {
            "previous": {"upgrade", "mixed-cluster"},
            "redis/tests/a": {"redis-suite"},
            "bin/date": {"advisories"},
            "bin/rustc": OF_CODE | OF_BINARY | {"build"},
        }.items():
            self.script(path, "echo 2")
            checks |= more
            self.assertEqual(self.outdated(), checks, path)

    def test_commands_and_variables_count_but_budgets_do_not(self) -> None:
        self.release("fuzzing", "rustdoc", code=0)
        text = (ROOT / ".ci/release").read_text().replace("fuzz/run ", "fuzz/run 1")
        self.write("repo/.ci/release", text.replace("define rustdoc ", "define rustdoc 1"))
        self.assertEqual(self.outdated(), {"fuzzing"})
        self.env["BALAS_COMPRESSION"] = "all"
        self.assertEqual(self.outdated(), {"fuzzing", "rustdoc"})

    def test_inputs_must_be_committed_and_must_not_change_during_a_check(self) -> None:
        self.release("rustdoc", code=0)
        self.write("repo/new.rs", "2")
        self.assertEqual(self.outdated(), {"rustdoc"})
        self.assertEqual(self.release("rustdoc", code=2), set())
        self.git("clean", "--force")
        self.write("rustdoc", "echo 2 >main.rs")
        self.release("rustdoc", code=1)
        self.git("reset", "--hard")
        self.assertEqual(self.outdated(), {"rustdoc"})

    def test_a_failed_check_runs_again_and_a_failed_build_is_not_tested(self) -> None:
        self.write("soak", "exit 1")
        self.assertEqual(self.release("soak", "rustdoc", code=1), {"build", "soak", "rustdoc"})
        self.assertRegex(self.row("soak"), "^FAILED ")
        self.write("build", "exit 1")
        self.assertEqual(self.release("build", "soak", code=1), {"build"})
        self.write("build", "")
        self.assertEqual(self.release(code=1), {"build", "advisories", "simulation", "fuzzing"} | OF_BINARY)

    def test_the_status_has_durations_and_names_stand_ins(self) -> None:
        self.write("containers", "echo 'All passed, with stand-ins for Debian.'")
        self.release("containers", "soak", "mixed-cluster", "tests", code=0)
        for check, seconds in {"tests": 4000, "build": 1505, "soak": 900, "mixed-cluster": 960}.items():
            self.set_seconds(check, seconds)
        self.release("--status", code=1)
        self.assertRegex(self.row("build"), r"^passed 25:05 \d+:00 \w{12}$")
        self.assertRegex(self.row("containers"), "^passed .*, with stand-ins for Debian$")
        duration, budget = self.row("total").split()[:2]
        self.assertRegex(duration, r"^41:\d\d$")
        self.assertLessEqual(int(budget.removesuffix(":00")), 150)

    def test_minutes_leave_out_what_would_take_too_long(self) -> None:
        self.assertEqual(self.release("--minutes", "2", code=1), {"advisories"})
        self.set_seconds("advisories", 121)
        self.assertEqual(self.release("--minutes", "2", "advisories", code=1), set())
        self.assertIn("advisories is not started: it may take 3 minutes", self.output)

    def test_minutes_count_the_time_that_has_passed(self) -> None:
        self.release("rustdoc", "fuzzing", code=0)
        self.set_seconds("fuzzing", 3598)
        self.write("rustdoc", "sleep 3")
        self.assertEqual(self.release("--minutes", "60", "rustdoc", "fuzzing", code=1), {"rustdoc"})

    def test_a_signal_stops_the_checks_and_leaves_them_unfinished(self) -> None:
        checks = ["mixed-cluster", "soak"]
        for check in checks:
            cleanup = 'sleep 0.2; rm "$WORK/$name.running"; exit 0'
            self.write(check, f"trap '{cleanup}' TERM; touch \"$WORK/$name.running\"; sleep 60 & wait")
        # A background job would inherit signals that are ignored.
        command = ["env", "--default-signal", self.command, *checks]
        for number in [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]:
            with subprocess.Popen(command, env=self.env, stdout=subprocess.DEVNULL) as process:
                wait_until("both checks run", lambda: len(list(self.work.glob("*.running"))) == 2)
                process.send_signal(number)
            self.assertEqual(process.returncode, 128 + number)
            self.assertEqual(list(self.work.glob("*.running")), [])
            self.release("--status", code=1)
            self.assertEqual(
                [self.row(check).split()[0] for check in ["build", *checks]], ["passed", *["unfinished"] * 2]
            )

    def test_mistakes_are_reported_before_anything_runs(self) -> None:
        for arguments in [["sook"], [""], ["--minutes"], ["--minutes", "1h"], ["--status", "soak"]]:
            self.assertEqual(self.release(*arguments, code=2), set())
        del self.env["BALAS_PREVIOUS"]
        self.assertEqual(self.release(code=2), set())
        self.git("mv", "deny.toml", "other.toml")
        self.release("--status", code=2)
        self.assertIn("deny.toml", self.output)

    def test_the_inputs_exist_in_this_repository(self) -> None:
        self.command = ROOT / ".ci/release"
        self.env |= {"HOME": str(Path.home())}
        self.release("--status", code=1)
        self.assertRegex(self.row("build"), "^not run ")
