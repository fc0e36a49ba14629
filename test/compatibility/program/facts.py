"""Turns the program's output into facts: lines that stay true when a later version adds to that output."""
import csv
import json
import re
import shlex
import subprocess

from harness import PATIENCE

# Of these fields the value counts. The others depend on the moment, or are prose, so only their type does.
EXACT = set("""action attempt attempts committed consumer_group count cron duplicates format key kind message
    misfire msg_offset option partition paused payload priority queue rate_interval result sent state timer_key ttl
    version wait_reason""".split())
FORMS = {"uuid": r"\w{8}(-\w{4}){3}-\w{12}", "time": r"\d+-\d\d-\d\dT[\d:.]+[+-]\d\d:\d\d"}
TYPES = {bool: "boolean", int: "number", float: "number", str: "text", list: "array", dict: "object"}


def describe_value(subject, value, is_exact=False):
    form = next((name for name, pattern in FORMS.items() if re.fullmatch(pattern, str(value))), None)
    if value is None or isinstance(value, (list, dict)) and not is_exact:
        print(subject)
    elif is_exact and not form:
        print(f"{subject}\n{subject} = {json.dumps(value, sort_keys=True)}")
    else:
        print(f"{subject}\n{subject} is {form or TYPES[type(value)]}")


def describe_row(subject, row):
    for name, value in row.items():
        is_prose = name == "message" and "severity" in row
        is_outcome = name == "outcome" and "attempt" in row
        if isinstance(value, list) and all(isinstance(item, dict) for item in value):
            describe_value(f"{subject}.{name}", value)
            for item in value:
                describe_row(f"{subject}.{name}[]", item)
        elif name == "headers" and value:
            describe_row(f"{subject}.{name}", value)
        else:
            describe_value(f"{subject}.{name}", value, name in EXACT and not is_prose or is_outcome)


def describe_output(subject, text):
    """NDJSON or CSV. Readers of CSV may count columns, so their positions are facts."""
    if text.startswith("{"):
        for row in map(json.loads, text.splitlines()):
            # in an export, "type" is the kind of the line; elsewhere it is a job's
            kind = row.get("type", "") if subject.startswith("queen export") else ""
            describe_row(f"{subject}: {kind}", row)
    else:
        for position, name in enumerate(next(csv.reader(text.splitlines()), []), 1):
            print(f"{subject}: column {position} is {name}")


def run(environment, line, input="", **ids):
    """Runs a command line in which @NAME stands for an id. Returns its output; its exit status is a fact."""
    done = subprocess.run(["queen", *shlex.split(with_ids(line, ids))], env=environment, input=input, text=True,
                          capture_output=True, timeout=PATIENCE)
    print(f"queen {line}: exits with {done.returncode}")
    return done.stdout


def with_ids(text, ids):
    return re.sub(r"@(\w+)", lambda found: ids[found[1]], text)
