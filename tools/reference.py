#!/usr/bin/env python3
"""Writes the generated parts of docs/reference from the catalog of a fresh install.

reference.py [--check] [PAGE...]      --check only says whether they are current

Runs inside tools/with_server.sh (make reference). The pages are written by hand but for what stands between a line
"<!-- generated: KIND ARGUMENTS -->" and the next "<!-- end -->". Kinds:

    functions NAME...   a section for each: signature, where it may run, who may call it, and its comment
    summary NAME...     the same as one table
    options KIND        the options that only "work" or "log" queues have, or "both", from queue_options.inc
    settings            from pg_settings
    objects             types, tables and views that have a comment

Types and defaults come from the catalog, in the notation that README.md there explains.

To find out where a function may run, the script passes null for its required arguments: functions in C check the
transaction before those. (One in PL/pgSQL may not, and then counts as one that writes.) The check also requires
errors.md to list every SQLSTATE that the sources raise, and a page for each function of the schema queen.
"""
import argparse
import os
import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

TOP = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
PAGES = Path(TOP, "docs", "reference").resolve()
PART = re.compile(r"(<!-- generated: (\w+)((?: \w+)*) -->\n)(.*?)(<!-- end -->)", re.S)
# their states are the server's business, or name a fault of the library's
UNTOLD = {"ERRCODE_INTERNAL_ERROR"}
# maximums of settings that only keep an int from overflowing
UNBOUNDED = {str(2**31 - 1), str(2**31 // 1000)}
# described without their columns
DIAGNOSTIC_VIEWS = {f"pg_stat_queen_{name}" for name in ("aborted", "events", "hotlist", "hotlist_pool", "rollup")}
# Signatures leave out these types, and otherwise text. README.md has the same list.
IMPLIED_TYPES = {"message|headers|options|result|containing|vars": "jsonb", "matching": "jsonpath", "payload": "bytea",
                 "message_id|receipt|lease|tenant": "uuid", "message_ids|receipts|leases": "uuid[]",
                 r"\w+_offset": "bigint", r"max_\w+": "integer",
                 "delay|ttl|timeout|wait|visibility|lease_time|dedup_window": "interval",
                 r"\w+_at|since|until|before": "timestamptz"}


def rows(query: str) -> list[list[str]]:
    """What a query returns, as a list of lists."""
    out = subprocess.check_output(
        ["psql", "-XqAt", "-F", "\x1f", "-R", "\x1e", "-v", "ON_ERROR_STOP=1", "-d", "reference", "-c", query],
        text=True)
    return [row.split("\x1f") for row in out.rstrip("\n").split("\x1e") if row]


def prepare() -> None:
    for database, statement in (("postgres", "DROP DATABASE IF EXISTS reference"),
                                ("postgres", "CREATE DATABASE reference"),
                                ("reference", "CREATE EXTENSION queen; CREATE EXTENSION queen_test")):
        subprocess.run(["psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", database, "-c", statement], check=True,
                       env={**os.environ, "PGOPTIONS": "-c client_min_messages=warning"})


def state_of(begin: str, call: str) -> str:
    """The SQLSTATE of a call in a transaction that begins so."""
    script = f"{begin};\n{call};\n\\echo :SQLSTATE\nROLLBACK;\n"
    out = subprocess.check_output(["psql", "-XqAt", "-d", "reference"], input=script, stderr=subprocess.PIPE, text=True)
    return out.rstrip("\n").split("\n")[-1]


def where(call: str, kind: str, language: str) -> str:
    if kind == "p" and state_of("BEGIN", call) == "2D000":
        return " Commits by itself."
    read_only = state_of("BEGIN READ ONLY", call)
    # others than C look at their arguments first
    if read_only == "00000" or (language == "c" and read_only != "25006"):
        return " Reads only."
    if state_of("BEGIN ISOLATION LEVEL REPEATABLE READ", call) == "25000":
        return " Needs READ COMMITTED."
    return ""


@dataclass
class Function:
    name: str
    signature: str
    nulls: str
    kind: str
    result: str
    comment: str
    language: str
    right: str
    view: str  # whose columns it returns, or empty

    def arguments(self) -> list[str]:
        return [shortened(re.sub("^IN(OUT)? ", "", a)) for a in split_arguments(self.signature)
                if not a.startswith("OUT ")]

    def head(self) -> str:
        call = f"queen.{self.name}({', '.join(map(notation, self.arguments()))})"
        if self.kind == "p":
            return f"`CALL {call}`"
        columns = [a.split()[1] for a in split_arguments(self.signature) if a.startswith("OUT ")]
        if self.view:
            return f"`{call}` → [the view's rows](views.md#{self.view})"
        result = shortened(self.result).replace("record", f"({', '.join(columns)})")
        return f"`{call}`" if result == "void" else f"`{call} → {result}`"

    def use(self) -> str:
        call = f"{'CALL' if self.kind == 'p' else 'SELECT * FROM'} queen.{self.name}({self.nulls})"
        return f"{self.right[0].upper()}{self.right[1:]}.{where(call, self.kind, self.language)}"

    def section(self) -> str:
        return f"### {self.name}\n{self.head()}\n\n*{self.use()}*\n\n{marked(self.comment)}\n"

    def row(self) -> list[str]:
        return [self.head(), marked(self.comment), self.use()]


class Functions:
    def __init__(self) -> None:
        self.all: dict[str, Function] = {}
        # list_rights() leaves out who may read statistics
        right_of = {name: right for name, right in rows("""
                SELECT routine, coalesce(nullif(concat_ws(' or ',
                    CASE WHEN is_read THEN 'reader' END,
                    CASE WHEN right_of = 'public' THEN 'anyone' WHEN is_read AND right_of = 'admin' THEN NULL
                         WHEN right_of <> 'owner' THEN right_of END,
                    CASE routine WHEN 'drop_handler' THEN 'admin' WHEN 'list_blocked' THEN 'consumer' END,
                    CASE WHEN right_of <> 'public' AND has_function_privilege('pg_monitor', p.oid, 'EXECUTE')
                         THEN '`pg_monitor`' END), ''),
                  'owner')
                FROM queen.list_rights() JOIN pg_proc p ON proname = routine AND pronamespace = 'queen'::regnamespace,
                  LATERAL (SELECT routine IN (SELECT queen.list_reader_rights())) r (is_read)""")}
        for name, signature, nulls, kind, result, comment, language, view in rows("""
                SELECT proname, pg_get_function_arguments(p.oid),
                  (SELECT string_agg('NULL::' || format_type(t, NULL), ', ' ORDER BY i)
                   FROM unnest(proargtypes) WITH ORDINALITY a (t, i) WHERE i <= pronargs - pronargdefaults),
                  prokind, pg_get_function_result(p.oid), obj_description(p.oid, 'pg_proc'), lanname,
                  (SELECT min(relname) FROM pg_class c WHERE relnamespace = pronamespace AND relkind = 'v'
                     AND ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid ORDER BY attnum)
                       = proargnames[pronargs + 1:])
                FROM pg_proc p JOIN pg_language l ON l.oid = prolang
                WHERE pronamespace = 'queen'::regnamespace
                  AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
                ORDER BY p.oid"""):
            self.all[name] = Function(name, signature, nulls, kind, result, comment, language, right_of[name], view)

    def select(self, names: list[str]) -> list[Function]:
        try:
            return [self.all[name] for name in names]
        except KeyError as missing:
            sys.exit(f"docs/reference names the function {missing}, which does not exist")


def split_arguments(signature: str) -> list[str]:
    """At the commas that are not in a quoted default."""
    return [a for a in re.split(r", (?=(?:[^']*'[^']*')*[^']*$)", signature) if a]


def shortened(text: str) -> str:
    """A declaration without the cast of its default, and with the short names of types."""
    text = re.sub(r"(queen\.)?optional\((NULL.*)\)$", r"\2", text)
    text = re.sub(r"::[a-z \[\]]+$", "", text)
    return text.replace("timestamp with time zone", "timestamptz").replace("double precision", "float8")


def notation(declaration: str) -> str:
    """An argument, without a type that its name or default implies, and in brackets if that is null."""
    declaration, _, default = declaration.partition(" DEFAULT ")
    name, _, type_name = declaration.partition(" ")
    implied = next((implied for pattern, implied in IMPLIED_TYPES.items() if re.fullmatch(pattern, name)), "text")
    if default in ("true", "false") or default.isdigit():
        implied = "integer" if default.isdigit() else "boolean"
    text = name if type_name == implied else declaration
    return {"": text, "NULL": f"[{text}]"}.get(default, f"{text} => {default}")


def marked(comment: str) -> str:
    """Sets identifiers and values in code type: "word", queen.name, a word with an underscore, and a lower-case word
    that begins a sentence or a list item."""
    code = r'"(\w+)"|\b(queen\.\w+(?:\(\))?|[a-z]+_\w*|(?<=[.-] )[a-z]+)'
    return re.sub(code, lambda m: f"`{m[1] or m[2]}`", comment)


def table(head: list[str], lines: list[list[str]]) -> str:
    escaped = [[cell.replace("|", "\\|").replace("\n", " ") for cell in line] for line in lines]
    first, *others = (f"| {' | '.join(line)} |" for line in [head, *escaped])
    return "\n".join(["", first, "|---" * len(head) + "|", *others, "", ""])


def duration(microseconds: int) -> str:
    for unit, seconds in (("years", 365 * 86400), ("days", 86400), ("h", 3600), ("s", 1)):
        if microseconds and microseconds % (seconds * 10**6) == 0:
            return re.sub(r"^1 (year|day)s$", r"1 \1", f"{microseconds // (seconds * 10**6)} {unit}")
    return f"{microseconds / 1000:g} ms" if microseconds else "0"


def values_of(option_type: str, low: int, high: int) -> str:
    span = f"{duration(low)} to {duration(high)}"
    return {"duration": span, "age": f"`off`, or {span}", "backoff": f"`exponential`, or {span}",
            "integer": f"{low} to {high}", "codec": f"`none`, `zstd`, `zstd:{low}` to `zstd:{high}`",
            "boolean": "`true`, `false`", "on_duplicate": "`drop`, `error`", "limit": f"`off`, or {low} to {high}",
            "deliveries": f"`unlimited`, or {low} to {high}",
            "expiry_end": "`delete`, `dead`", "rate_unit": "`deliveries`, `jobs`",
            "dedup_end": "`delivered`, `done`, `window`"}[option_type]


def options_text(kind: str) -> str:
    rows("SELECT queen.create_queue(kind, kind) FROM unnest('{work,log}'::text[]) kind")
    lines = []
    for name, work, log, option_type, low, high, meaning in rows("""
            SELECT name, w.options ->> name, l.options ->> name, type, minimum, maximum, meaning
            FROM queen_test_option_rows() WITH ORDINALITY, queen.describe_queues() w, queen.describe_queues() l
            WHERE w.queue = 'work' AND l.queue = 'log' AND w.options || l.options ? name ORDER BY ordinality"""):
        if kind == ("both" if work and log else "work" if work else "log"):
            default = f"`{work}`; in a log, `{log}`" if kind == "both" and work != log else f"`{work or log}`"
            lines.append([f"`{name}`", default, values_of(option_type, int(low), int(high)), meaning])
    return table(["Option", "Default", "Values", "Meaning"], lines)


def amount(value: str, unit: str) -> str:
    """A setting's value as postgresql.conf would have it, in the largest unit that divides it."""
    if not unit or int(value) <= 0:
        return value or "''"
    number = int(value)
    for small, factor, large in (("ms", 1000, "s"), ("s", 60, "min"), ("min", 60, "h"), ("h", 24, "d"),
                                 ("kB", 1024, "MB"), ("MB", 1024, "GB")):
        if unit == small and number % factor == 0:
            number, unit = number // factor, large
    return f"{number}{unit}"


def settings_text() -> str:
    out = []
    for context, title in (("user", "Set by any session"), ("superuser", "Set by superusers"),
                           ("sighup", "Changed by a reload"), ("postmaster", "Changed by a restart")):
        out.append(f"## {title}\n")
        for name, value, unit, low, high, meaning in rows(f"""
                SELECT name, boot_val, unit, coalesce(min_val, '0'), max_val, concat_ws(' ', short_desc, extra_desc)
                FROM pg_settings WHERE name LIKE 'queen.%' AND context = '{context}' ORDER BY name"""):
            bounds = [f"at least {amount(low, unit)}"] if int(low) > 0 else []
            if high and high not in UNBOUNDED:
                bounds = [f"{amount(low, unit) if bounds else 'up'} to {amount(high, unit)}"]
            values = "; ".join([f"`{amount(value, unit)}`", *bounds])
            meaning = re.sub(r"^Sets (the|how) ", lambda m: f"{m[1].title()} ", meaning)
            out.append(f"- **`{name}`** ({values}): {marked(meaning)}")
        out.append("")
    return "\n".join(out)


def objects_text() -> str:
    out, diagnostic = [], []
    for kind, title in (("c", "Types"), ("r", "Tables"), ("v", "Views")):
        out.append(f"## {title}\n")
        for name, comment, columns in rows(f"""
                SELECT relname, coalesce(obj_description(c.oid, 'pg_class'), obj_description(c.reltype, 'pg_type')),
                  (SELECT string_agg(attname, ', ' ORDER BY attnum) FROM pg_attribute
                   WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)
                FROM pg_class c WHERE relnamespace = 'queen'::regnamespace AND relkind = '{kind}' ORDER BY relname"""):
            if name in DIAGNOSTIC_VIEWS:
                diagnostic.append(f"- `{name}`: {marked(comment)}")
            elif comment and columns:  # the others are internal
                out.append(f"### {name}\n`{columns}`\n\n{marked(comment)}\n")
    return "\n".join([*out, "## Diagnostic views\n", *diagnostic, ""])


def states() -> set[str]:
    """SQLSTATEs that the sources raise, not those that they compare with: those with a name in PostgreSQL's
    errcodes.txt, and class QN."""
    share = subprocess.check_output([os.environ.get("PG_CONFIG", "pg_config"), "--sharedir"], text=True).strip()
    names = dict(re.findall(r"^(\w{5})\s+\w\s+(ERRCODE_\w+)", open(os.path.join(share, "errcodes.txt")).read(), re.M))
    state_of_name = {name: state for state, name in names.items()}
    raised = re.compile(r"(?<!case )(?<!== )(?<!!= )\bERRCODE_(?!TO_CATEGORY)[A-Z_]+")
    found = set()
    for folder, _, files in os.walk(os.path.join(TOP, "src")):
        for file in files:
            if file.endswith((".h", ".cpp")):
                text = open(os.path.join(folder, file), encoding="utf-8").read()
                found |= {state_of_name[n] for n in set(raised.findall(text)) - UNTOLD}
                found |= {"".join(s) for s in re.findall(r"MAKE_SQLSTATE\('(.)', '(.)', '(.)', '(.)', '(.)'\)", text)}
    return found


def undescribed(functions: Functions, parts: list[tuple[str, list[str]]], pages: list[Path]) -> list[str]:
    """Functions of the schema queen that no generated part has. For those of triggers, a mention is enough."""
    described = {name for kind, names in parts if kind in ("functions", "summary") for name in names}
    mentioned = {name for page in pages for name in re.findall(r"\bqueen\.(\w+)", page.read_text("utf-8"))}
    return [name for name, in rows("SELECT proname FROM pg_proc WHERE pronamespace = 'queen'::regnamespace ORDER BY 1")
            if name not in (described if name in functions.all else mentioned)]


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--check", action="store_true")
    parser.add_argument("pages", nargs="*", type=Path)
    options = parser.parse_args()
    if "QUEEN_SERVER_DATA" not in os.environ:
        sys.exit("reference.py makes and drops a database: run it inside tools/with_server.sh")
    prepare()
    pages = sorted(PAGES.glob("*.md"))
    parts = [(m[2], m[3].split()) for page in pages for m in PART.finditer(page.read_text("utf-8"))]
    functions = Functions()
    made: dict[str, Callable[[list[str]], str]] = {
        "functions": lambda names: "\n".join(f.section() for f in functions.select(names)),
        "summary": lambda names: table(["Function", "Description", "Use"], [f.row() for f in functions.select(names)]),
        "options": lambda kinds: options_text(kinds[0]),
        "settings": lambda _: settings_text(),
        "objects": lambda _: objects_text(),
    }
    errors = (PAGES / "errors.md").read_text("utf-8")
    wrong = [f"nothing is generated for {kind}" for kind in made if kind not in dict(parts)]
    wrong += [f"errors.md lacks SQLSTATE {state}" for state in sorted(states()) if f"`{state}`" not in errors]
    wrong += [f"no page describes queen.{name}: add it to one, or move it to queen_internal"
              for name in undescribed(functions, parts, pages)]
    for page in options.pages or pages:
        old = page.read_text("utf-8")
        new = PART.sub(lambda m: m[1] + made[m[2]](m[3].split()) + m[5], old)
        if new != old and options.check:
            wrong.append(f'{page.name} is not what the catalog says: "make reference" writes it')
        elif new != old:
            page.write_text(new, "utf-8")
    print(f"{'not ok' if wrong else 'ok'} docs/reference is current", *wrong, sep="\n    ")
    sys.exit(bool(wrong))


if __name__ == "__main__":
    main()
