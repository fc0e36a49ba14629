"""reimport.py FILE…: imports each export, exports its queue again, and fails if a line or a field is lost."""
import json
import sys
from pathlib import Path

import psycopg2

OF_THE_FILE = {"export_id", "exported_at", "created_at", "version"}
NEVER = "9999-01-01T00:00:00+00:00"


def is_within(old, new):
    if old.get("state") == "running":  # it is delivered again
        old = {name: value for name, value in old.items() if name not in ("state", "attempts", "started_at")}
    if old.get("type") == "job" and (not old.get("ttl_chosen") or old["expires_at"] == NEVER):  # a default expiry goes
        old = {name: value for name, value in old.items() if name != "ttl_chosen"} | {"expires_at": NEVER}
    return all(name in new and (is_within(value, new[name]) if name == "counts" else value == new[name])
               for name, value in old.items() if old.get("type") != "queue" or name not in OF_THE_FILE)


# Nothing is committed, so no background worker can expire what has aged since the export.
cursor = psycopg2.connect().cursor()
for path in sys.argv[1:]:
    text = Path(path).read_text(encoding="utf-8")
    rows = [json.loads(line) for line in text.splitlines()]
    cursor.execute("SET timezone = UTC; SELECT queen.import_queue(%s, %s)", (rows[0]["queue"], text))
    cursor.execute("SELECT line::json FROM queen.export_queue(%s) line", (rows[0]["queue"],))
    exported = [row for row, in cursor]
    if lost := [row for row in rows if not any(is_within(row, new) for new in exported)]:
        sys.exit(f"{path}: lost or changed: {lost}")
