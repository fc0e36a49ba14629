"""A pytest plugin that reports as the project's other suites do: pytest -p no:terminal -p ok_lines"""

import os
import textwrap


def say(verdict, report, rest=""):
    title = report.nodeid.rpartition("::")[2].removeprefix("test_").replace("_", " ")
    print(f"{verdict} {os.environ.get('OK_LINES_PREFIX', '')}{title}{rest}", flush=True)


def pytest_configure(config):
    config.option.verbose = 0  # the terminal plugin would set it, and a failed comparison needs it


def pytest_runtest_logreport(report):
    if report.failed:
        details = "\n".join([report.longreprtext, *(text for _, text in report.sections)])
        say("not ok", report, "\n" + textwrap.indent(details, "    "))
    elif report.skipped:
        say("ok", report, f" # SKIP not available: {report.longrepr[2].removeprefix('Skipped: ')}")
    elif report.when == "call":
        say("ok", report)


def pytest_collectreport(report):
    if report.failed:
        say("not ok", report, "\n" + textwrap.indent(report.longreprtext, "    "))
