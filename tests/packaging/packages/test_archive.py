"""The unpacked archive. The Debian package has the same documents."""

import re
import subprocess
from pathlib import Path

ARCHIVE = Path(__file__).parent / "archive"


def test_the_program_runs() -> None:
    subprocess.run([ARCHIVE / "balas", "-v"], check=True)


def test_it_has_man_pages_licenses_and_the_files_for_monitoring() -> None:
    assert ".SH NAME" in (ARCHIVE / "man/man1/balas-cluster-create.1").read_text("utf-8")
    assert "rustls" in (ARCHIVE / "licenses/crates.txt").read_text("utf-8")
    assert "Valkey contributors" in (ARCHIVE / "licenses/LICENSE").read_text("utf-8")
    assert (ARCHIVE / "deploy/monitoring/rules.yml").is_file()
    assert (ARCHIVE / "deploy/monitoring/grafana-dashboard.json").is_file()


def test_it_has_each_file_to_which_a_page_links() -> None:
    targets: set[Path] = set()
    for page in ARCHIVE.rglob("*.md"):
        prose = re.sub(r"(?s)(`+).*?\1", "", page.read_text("utf-8"))
        targets.update((page.parent / link).resolve() for link in re.findall(r"\]\(([^\s:#)]+)[#)]", prose))
    assert (ARCHIVE / "docs/images/dashboard.png").resolve() in targets
    assert [target for target in sorted(targets) if not target.exists()] == []
