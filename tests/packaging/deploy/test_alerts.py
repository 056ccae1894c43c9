"""The manual must say what to do for each alert."""

import re
import unittest

import yaml

from harness import ROOT

PAGE = "docs/alerts.md"


class Alerts(unittest.TestCase):
    def test_each_rule_links_to_its_section_and_each_section_has_a_rule(self) -> None:
        groups = yaml.safe_load((ROOT / "deploy/monitoring/rules.yml").read_text())["groups"]
        alerts = [rule for group in groups for rule in group["rules"] if "alert" in rule]
        for rule in alerts:
            self.assertEqual(rule["annotations"].get("runbook"), f"{PAGE}#{rule['alert'].lower()}")

        # A section begins with the severity.
        sections = re.findall(r"^### (\w+)\n\n\W*(\w+)", (ROOT / PAGE).read_text(), re.MULTILINE)
        self.assertCountEqual(sections, [(rule["alert"], rule["labels"]["severity"].title()) for rule in alerts])
