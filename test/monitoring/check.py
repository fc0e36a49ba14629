#!/usr/bin/python3
"""check.py PROMTOOL: the alerts and the dashboard of monitoring/ use metrics that the exporter has, in queries that
Prometheus can read, and the alerts fire when they should (alerts.yaml). Prints what is wrong, and nothing else.
"""
import json
import os
import re
import subprocess
import sys
import tempfile

os.chdir(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", ".."))
PROMTOOL = sys.argv[1]


def exported() -> set[str]:
    family, names = "", {"queen_scrape_failed_queries"}
    for line in open("monitoring/queen_exporter.yaml", encoding="utf-8"):
        if found := re.match(r"(queen_\w+):$", line):
            family = found[1]
        elif found := re.match(r'    - (\w+): { usage: "(GAUGE|COUNTER|HISTOGRAM)"', line):
            names.add(f"{family}_{found[1]}" + "_bucket" * (found[2] == "HISTOGRAM"))
    return names


def promtool(*arguments: str) -> None:
    run = subprocess.run([PROMTOOL, *arguments], capture_output=True, text=True)
    if run.returncode != 0:
        print(run.stdout + run.stderr)


dashboard = json.load(open("monitoring/queen_dashboard.json", encoding="utf-8"))
queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
alerts = re.sub(r"#.*", "", open("monitoring/queen_alerts.yaml", encoding="utf-8").read())
known = exported()
expressions = " ".join(queries) + re.sub(r"(summary|description): .*", "", alerts)
for name in sorted(set(re.findall(r"\bqueen_\w+_\w+", expressions)) - known):
    print(f"no such metric: {name}")
tests = open("test/monitoring/alerts.yaml", encoding="utf-8").read()
for name, rule in re.findall(r"- alert: (\w+)(.*?)annotations:", alerts, re.S):
    if not re.search(r"labels: {severity: (critical|warning)}", rule):
        print(f"{name} has no severity")
    if f'alertname="{name}"' not in tests:
        print(f"no test sets off {name}")
with tempfile.NamedTemporaryFile("w", suffix=".yaml") as rules:
    rules.write("groups:\n  - name: dashboard\n    rules:\n")
    for number, query in enumerate(queries):
        rules.write(f"      - record: query_{number}\n        expr: {json.dumps(query.replace('$', ''))}\n")
    rules.flush()
    promtool("check", "rules", rules.name)
promtool("check", "rules", "monitoring/queen_alerts.yaml")
promtool("test", "rules", "test/monitoring/alerts.yaml")
