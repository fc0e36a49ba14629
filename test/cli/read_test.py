"""How queen send reads files as people have them. --dry-run shows it, and needs no server."""
# tier: more
import bz2
import codecs
import contextlib
import csv
import gzip
import io
import json
import lzma
import os
import random
import re
import shutil
import sys
import tarfile
from pathlib import Path
from unittest import mock

from harness import contains, equal, test
from reading import FOLDER, fails, keys, lines, main, messages, notes, payloads, run

sys.path.append(str(Path(__file__).parents[2] / "demo"))
import events as demo_input  # noqa: E402

ROWS = [{"id": "007", "customer": "Anna Müller", "city": "Köln", "sum": "1,50"},
        {"id": "008", "customer": "Bo \"B\" Li", "city": "York; UK", "sum": "=1+1"},
        {"id": "009", "customer": "Anna Müller", "city": "Bonn\nam Rhein", "sum": "12345678901234567890.10"}]
PATH = os.environ["PATH"]
GOOD = '{"a": 1}\n'


def table(separator, rows=ROWS, end="\r\n"):
    """The rows as a spreadsheet writes them."""
    def cell(text):
        return '"' + text.replace('"', '""') + '"' if any(c in text for c in f'{separator}"\n') else text

    return "".join(separator.join(map(cell, row)) + end for row in [list(rows[0]), *(row.values() for row in rows)])


@test
def arrays():
    """JSON: an array, joined arrays, and the line in which each message begins"""
    for indent in (None, 0, 2):
        equal(messages("a.json", json.dumps(ROWS, indent=indent)), ROWS)
        equal(messages("-", json.dumps(ROWS, indent=indent)), ROWS)
    fails(["line 1", "invalid JSON near ```json"], "-", "```json\n" + json.dumps(ROWS, indent=1) + "\n```\n")
    equal(lines("a.json", '[\n{"a": 1},\n\n{"a":\n2}, {"a": 3}]'), [2, 4, 5])
    equal(messages("a.json", '[{"a": 1}]\n[{"a": 2}, {"a": 3}]'), [{"a": 1}, {"a": 2}, {"a": 3}])


@test
def borders():
    """JSON: messages across the borders of buffers stay whole, wherever they are cut"""
    draw = random.Random(1)
    events = [{"n": n, "text": "é\\\"}]" * draw.randrange(200)} for n in range(2000)]
    equal(messages("a.json", json.dumps(events, ensure_ascii=False)), events)
    events = [{"a": [True, None, -1.5e-7, "é\\\"\n"]}, {"b": {}}]
    text = json.dumps({"n": {"m": events}}, ensure_ascii=False)
    for cut in range(len(text)):
        equal(messages("a.json", "{" + " " * ((1 << 18) - cut) + text[1:], "--root", "n.m"), events)


@test
def wrapped():
    """JSON: --root says where the messages are in an object"""
    equal(messages("-", json.dumps({"hits": {"hits": ROWS}}, indent=1), "--root", "hits.hits"), ROWS)
    text = json.dumps({"count": 3, "results": ROWS, "links": [{"next": 2}]})
    fails(["expected a JSON object, but found 5"], "a.json", '{"events": [{"a": 1}, 5]}', "--root", "events")
    equal(messages("a.json", text, "--root", "results"), ROWS)
    equal(messages("a.json", text + text, "--root", ".results"), ROWS + ROWS)
    equal(messages("a.json", text, "--root", "."), [json.loads(text)])
    equal(messages("a.json", '{"n": 0, "r\\u00e9s": []}', "--root", "rés"), [])
    fails(["--root nothing", "has nothing there"], "a.json", text, "--root", "nothing")
    contains(notes("a.json", text + '\n{"count": 0}\n' + text, "--root", "results"),
             'line 2: values without "results" are left out')
    fails(["line 1: invalid JSON"], "a.csv", table(","), "--root", "x")


@test
def envelopes():
    """JSON: an only object with objects in an array may be a message or hold them, so the user must say"""
    for value, roots in (({"events": ROWS}, ["events"]), ({"order": 1, "items": ROWS}, ["items"]),
                         ({"results": ROWS, "links": [{"next": 2}]}, ["results", "links"]),
                         ({"hits": {"hits": [{"tags": [{}]}]}}, ["hits.hits"]), ({"pages": [ROWS]}, ["pages"]),
                         ({"data": [], "total": 0}, ["data"]), ({"page": 9, "users": []}, ["users"])):
        for options in ([], ["--input=json"]):
            said = notes("-", json.dumps(value), *options, status=1)
            equal(re.findall(r"--root (\S+)", said), [*roots, "."])
        equal(messages("-", json.dumps(value), "--root=."), [value])
    equal(messages("-", '{"url": "x", "tags": []}'), [{"url": "x", "tags": []}])
    contains(notes("-", json.dumps({"has_more": True, "data": ROWS}) * 2), "if they are pages, say --root data")


@test
def bounded_memory():
    """JSON and tables stream: 60 MB are read with 30 MB of memory"""
    if "sanitized" in os.environ.get("QUEEN_PROGRAM", ""):  # a sanitizer cannot start under a limit
        return
    row = json.dumps({"id": 1, "text": "x" * 10000})
    array = "[%s]" % ",".join([row] * 6000)
    for text, options in ((array, []), (f"{row}\n" * 6000, []), ('{"a": %s, "b": %s}' % (array, array), ["--root=b"]),
                          ("id,text\n" + f"1,{'x' * 10000}\n" * 6000, [])):
        contains(notes("-", text, "--format=table", *options, memory=30 << 20), "would send 6,000 messages")
    fails(["--root events"], "-", '{"events": %s}' % array, memory=40 << 20)


@test
def objects():
    """JSON: objects one after the other keep the arrays in them"""
    equal(messages("a.json", '{"id": 1, "tags": ["x"], "more": []}'), [{"id": 1, "tags": ["x"], "more": []}])
    events = [{"items": [{"a": 1}]}, {"items": [{"a": 2}]}]
    for name, count in (("a.ndjson", 2), ("-", 2), ("a.ndjson", 1)):
        equal(messages(name, "\n".join(map(json.dumps, events[:count]))), events[:count])
    text = "\r\n" + "\r\n\r\n".join(map(json.dumps, ROWS))
    equal((messages("a.ndjson", text), lines("a.ndjson", text)), (ROWS, [2, 4, 6]))
    equal(messages("a.ndjson", "\n".join(json.dumps(row, indent=1) for row in ROWS)), ROWS)
    for between in (",\n", "", " ", "\r", "\n\ufeff", "\n\x1e"):
        equal(messages("a.txt", between.join(map(json.dumps, ROWS))), ROWS)


@test
def other_values():
    """JSON: values that are no objects need --input, which says what an array is"""
    for text in ("[1, 2]\n[3]\n", '["a"]', "[\n1\n]"):
        fails(["expected a JSON object", "--input json", "--input ndjson"], "-", text)
    equal(messages("-", '[1, [2], "x", null]\n[3]\n', "--input", "json"), [1, [2], "x", None, 3])
    equal(messages("-", '[1, [2]]\n\n"x"\n3', "--input", "ndjson"), [[1, [2]], "x", 3])
    equal(messages("-", '{"ids": [1, 2], "n": 2}', "--input", "json", "--root", "ids"), [1, 2])
    for text in ("007", "2026-03-04", "truefalse"):
        fails(["line 1: invalid JSON"], "-", text, "--input", "json")
    for text in ("1, 2", "1] [2", "1]", "tru", "01", '"a" "b"'):
        fails(["line 1: invalid JSON"], "-", text, "--input", "ndjson")


@test
def json_keys():
    """JSON: numbers are not converted, and a field is a path"""
    text = '{"a": 12345678901234567890.10, "b": 1e300, "c": 7.0, "d": -123456789012345678901234567890}'
    contains(run("a.ndjson", text, key="a").stdout.decode(), text, '"12345678901234567890.10"')
    text = ('{"u": {"id": 7}, "a.b": "x", "a": {"b": "y"}} {"u": {"id": 7.0}} {"u": {"id": "\\u0037"}} '
            '{"u": {"id": true}} {"u": null} {"u": {"id": ""}}')
    equal(keys("a.ndjson", text, "--key", "none", key="u.id"), ["7", "7", "7", "true", "none", "none"])
    equal(keys("a.ndjson", text, "--key", "none", key="a.b")[0], "x")
    contains(notes("a.ndjson", text, "--key", "none", key="u.id"), "2 messages without a value")
    fails(["line 1", "--key-from u leads to an object"], "a.ndjson", text, key="u")
    text = '[{"u": {"id": 7}, "b": 1, "c": []}]'
    fails(["line 1", "--key-from user", "There are u.id, b.", "--key names"], "a.json", text, key="user")
    fails(["--key-from user: no message has", "There are u.id, b."], "a.json", text, "--key", "none", key="user")


@test
def json_mistakes():
    """JSON: a mistake is named with its line"""
    for text, parts in (
            (GOOD + '\n{"a": 1 "b": 2}', ["line 3", 'invalid JSON near {"a": 1 "b": 2}', "Missing a comma"]),
            (GOOD + '{"a":\n 1\n "b": 2}', ["line 4", "Missing a comma"]),
            (GOOD + "[1]", ["line 2", "expected a JSON object"]),
            (GOOD + "started\n", ["line 2", "started"]),
            (GOOD + '{"a": NaN}', ["line 2", "NaN"]),
            (GOOD + '{"a": "x', ["line 2", "complete?"]),
            (GOOD + '{"a": "x\n' + GOOD, ["line 2", "invalid JSON"]),
            (GOOD + '{"a": 1\n' + GOOD, ["line 2", "invalid JSON"]),
            (GOOD + '{"a": "C:\\data"}', ["line 2", "escape"]),
            (GOOD + '{"a": "x\ty"}', ["line 2", "escape"]),
            (GOOD + '{"a": "\\u0000"}', ["line 2", "cannot store \\u0000"]),
            (GOOD + '{"a": "\\ud800"}', ["line 2", "surrogate"]),
            (GOOD + '{"a": [1}]', ["line 2", "invalid JSON"]),
            (GOOD + '{"a": 1,}', ["line 2", "invalid JSON"]),
            (GOOD + '{"a": }', ["line 2", "invalid JSON"]),
            (GOOD + '{"a": 1e400}', ["line 2", "too big"]),
            ("{'a': 1}", ["line 1", "invalid JSON"]),
            ("a warning\n" + GOOD + GOOD, ["line 1", "a warning", "--input lines"]),
            ("[" + GOOD, ["line 1", "complete?"]),
            ('{"events": [{"a": 1}', ["line 1", "complete?"]),
            ("[" + GOOD + GOOD + "]", ["line 2", "Missing a comma or ']'"]),
            ('{"a": ' * 100000, ["line 1"]),
            ('{"a": ' * 100000 + "1" + "}" * 100000, ["too many nested"]),
            ("[" * 100000 + GOOD, ["too many nested"])):
        fails(parts, "-", text)


@test
def skipping():
    """--skip-bad loses only the bad lines, and stops where it cannot tell where the next message begins"""
    bad = ['{"a": 1', '{"a": "x', '{"a": [1,', "[INFO] started", '{"a": 1}, "b": {"c": 1}}', '{"a": x}', "}", '{"a":']
    text = GOOD * 3 + "".join(line + "\n" + GOOD for line in bad)
    equal(lines("-", text, "--skip-bad"), [1, 2, 3, *range(5, 20, 2)])
    equal(notes("-", text, "--skip-bad").count("skipped standard input, line"), len(bad))
    equal(messages("-", '[{"a": "\\u0000"}, 5,\n{"a": 1}]', "--skip-bad"), [{"a": 1}])
    fails(["line 1", "invalid JSON"], "-", '[{"a": x}, 5,\n{"a": 1}]', "--skip-bad")
    fails(["line 3"], "-", '{\n "a": [\n  {"b": "x},\n  {"b": 2}\n ]\n}', "--skip-bad")
    equal(lines("a.csv", b'a,b\n1,"x"y\n2,\xfc\n3,\0\n4,z\n', "--skip-bad"), [5])
    fails(["line 2", "closing quote"], "a.csv", 'a,b\n1,"x\n2,"y"\n', "--skip-bad")
    equal(messages("-", '{"a":1}\r{bad}\r{"a":3}\n', "--skip-bad"), [{"a": 1}, {"a": 3}])
    equal(lines("a.csv", b"id,name\n1,\xffx\n2,Bob\n4,\xff\n5,Ed\n", "--skip-bad", "--no-quotes"), [3, 5])
    for cut in range(-2, 5):
        text = GOOD * 2 + ('{"b": "' + "x" * (1 << 19))[:(1 << 19) - 2 * len(GOOD) - 2 + cut] + '"}junk\n' + GOOD
        equal(lines("a.json", text, "--skip-bad"), [1, 2, 4])
    fails(["every message"], "a.json", "x\ny\n", "--skip-bad", "--input=ndjson")


@test
def separators():
    """tables: each usual separator, whatever the file is called"""
    for separator in ",;\t|":
        for name in ("a.csv", "a.txt", "-"):
            equal(messages(name, table(separator)), ROWS)
        equal(keys("a.csv", table(separator), key="customer"), [row["customer"] for row in ROWS])
    equal(lines("a.csv", table(",", ROWS[2:] + ROWS[:2]) + ",,,\r\n\r\n1,2,,"), [2, 4, 5, 8])
    equal(messages("a.csv", "id,tags,note\n1,a;b,x\n2,c;d\n3,e;f\n", "--accept=short-rows", "--separator=,")[1:],
          [{"id": "2", "tags": "c;d"}, {"id": "3", "tags": "e;f"}])
    equal(messages("a.csv", "May, 2026\n\nid;sum\n1;1,50\n2;2,50\n"),
          [{"id": "1", "sum": "1,50"}, {"id": "2", "sum": "2,50"}])
    equal(messages("a.csv", "name\nAnn\nBob\n"), [{"name": "Ann"}, {"name": "Bob"}])
    equal(messages("a.csv", "id;name\n1;\n2;\n"), [{"id": "1", "name": ""}, {"id": "2", "name": ""}])


@test
def separator_is_asked():
    """tables: two separators that fit equally well are not guessed"""
    text = "a;b,c;d\n1;2,3;4\n"
    fails(["--separator comma or --separator semicolon"], "a.csv", text)
    equal(messages("a.csv", text, "--separator", "comma"), [{"a;b": "1;2", "c;d": "3;4"}])
    fails(["--separator dot", "comma, semicolon, tab, pipe"], "a.csv", text, "--separator", "dot", status=2)
    for text in ("17,Ann\n18,Bob\n", "id,name\n"):
        fails(["--input csv", "--input lines"], "-", text)
    fails(["header of a table", "--input csv"], "a.txt", "Name:\tComing?\nAnn\tyes\nBob\tno\n".encode("utf-16"))


@test
def table_keys():
    """tables: a field is a column's name or number"""
    for key in ("customer", "2", " Customer "):
        equal(keys("a.csv", table(";"), key=key)[1], "Bo \"B\" Li")
    for key in ("client", "0", "5"):
        fails([f"--key-from {key}", "id, customer, city, sum", "1 to 4"], "a.csv", table(";"), key=key)
    equal(keys("a.csv", "2,id\n,1\nx ,2\n", "--key", "none", key="2"), ["none", "x"])
    fails(["no message has", "id, name"], "a.csv", "id,name\n1,\n2,\n", "--key", "none", key="name")
    for text in ("Sales of May\n\nid, name\n1, Ann\n", "name, id\nAnn, 1\n"):
        equal(messages("a.txt", text, key="name"), [{"id": "1", "name": "Ann"}])


@test
def column_names():
    """tables: missing and repeated names, short and long rows, spaces"""
    text = "id,name,,name\n1,Ann,x,y\n2,Bob,,\n"
    equal(messages("a.csv", text), [{"id": "1", "name": "Ann", "column 3": "x", "name (2)": "y"},
                                    {"id": "2", "name": "Bob", "name (2)": ""}])
    fails(["2 columns of that name", "--key-from 2 or --key-from 4"], "a.csv", text, key="name")
    equal(messages("a.csv", "id,\"full\nname\",\n1,x,\n"), [{"id": "1", "full name": "x"}])
    text = "id,name,city\n1\n2,Bob,Ulm,x,,y\n3,Cy,Bonn,,\n"
    ragged = "--accept=short-rows,long-rows"
    equal(messages("a.csv", text, ragged),
          [{"id": "1"}, {"id": "2", "name": "Bob", "city": "Ulm", "column 4": "x", "column 6": "y"},
           {"id": "3", "name": "Cy", "city": "Bonn"}])
    equal(messages("a.csv", "id, name, city\n1, \"Li, Bo\", York\n"), [{"id": "1", "name": "Li, Bo", "city": "York"}])
    equal(messages("a.csv", "id,name\n1, Bo\n"), [{"id": "1", "name": " Bo"}])
    equal(messages("a.txt", " id \t name\n1\tAnn\n"), [{"id": "1", "name": "Ann"}])


@test
def above_the_names():
    """tables: sep= lines, titles, Markdown's fences, joined files"""
    for separator in ";!":
        equal(messages("a.csv", f"sep={separator}\r\n" + table(separator)), ROWS)
    for title in ("Sales of May\r\n\r\n", "Sales of May;;;\r\n;;;\r\n", "\r\n", '"Sales\nof May"\r\n'):
        for name in ("a.csv", "-"):
            equal(messages(name, title + table(";")), ROWS)
        equal("what is above the column names is left out" in notes("a.csv", title + table(";")), bool(title.strip()))
    equal(messages("a.csv", "```csv\n" + table(",") + "```\n"), ROWS)
    equal(messages("a.csv", table(",") + table(",")), ROWS + ROWS)
    equal(messages("a.csv", 2 * ("\ufeff" + table(","))), ROWS + ROWS)


@test
def names_are_asked():
    """tables: a first row that may or may not have the names is not guessed"""
    text = "by,Ann\n" + table(",")
    equal(messages("a.csv", text), ROWS)
    fails(["line 1", "a title", "--header-line 2 if", "--header-line 1 if"], "a.csv",
          "who,where\nAnn,York,x\nBob,Ulm,y\n")
    equal(messages("a.csv", text, "--header-line", "2"), ROWS)
    equal(messages("a.csv", text, key="customer"), ROWS)
    fails(["--header-line 9"], "a.csv", text, "--header-line", "9")
    text = "17,Ann\n18,Bob\n"
    for data in (text, "17,Ann\n", "ann@example.com\nbob@example.com\n", "Ann,paid\nBob,paid\n",
                 "ORD-17,Ann\nORD-18,Bob\n", "0.5,1e-5\n0.3,0.2\n", "17,.5\n18,1\n", "17,NULL\n18,5\n",
                 "17,B12\n18,42\n19,C7\n"):
        fails(["line 1", "--header-line 1 if", "--header-line 0 if"], "a.csv", data)
    expected = [{"column 1": "17", "column 2": "Ann"}, {"column 1": "18", "column 2": "Bob"}]
    equal(messages("a.csv", text, "--header-line", "0", key="2"), expected)
    equal(messages("a.csv", "sep=,\n" + text, "--header-line", "0"), expected)
    equal(messages("a.csv", text, "--header-line", "1"), [{"17": "18", "Ann": "Bob"}])


@test
def unlike_names():
    """tables: labels, titles and too few names are not taken for the names, nor a name for a title"""
    labels = "".join(f"{label}:;{label.upper()}\n" for label in "abcdefghijklmno") + "Balance;5\n\n"
    fails(["line 18", "--header-line 18"], "a.csv", labels + "day;text;sum\n1.5.2026;rent;7\n")
    equal(messages("a.csv", labels + "day;text;sum\n" + 30 * "1.5.2026;rent;7\n"),
          30 * [{"day": "1.5.2026", "text": "rent", "sum": "7"}])
    fails(["line 2", "--header-line 2 if they are the column names"], "a.csv", "Report,May\nid,sum\n1,2\n3,4\n")
    for value in ("2026-01-02", "March"):
        fails(["line 4", "--header-line 4"], "a.csv", f"Account,ACME\nDate,{value}\n\nsku,qty\nA1,3\n")
    fails(["line 1", "a title", "--header-line 1 if they are names"], "a.csv", "name,\nAnn,vip\nBob,new\n")
    fails(["line 1", "a title"], "a.csv", '"a","b"\n"1",5,6\n"2",7,8\n', key="a")
    equal(messages("a.csv", ",name\n0,Ann\n1,Bob\n")[0], {"column 1": "0", "name": "Ann"})
    equal(messages("a.csv", ",name\nx,Ann\ny,Bob\n")[0], {"column 1": "x", "name": "Ann"})
    for name, cells in (("name", ["Müller, Anna", "Li, Bo"]), ("price", ["1,50", "2,50"]), ("tags", ["a;b", "c;d"])):
        text = "\n".join([name, *cells])
        fails(["line 1", "only one column", "--separator tab"], "a.csv", text)
        equal(messages("a.csv", text, "--separator", "tab"), [{name: cell} for cell in cells])
    equal(messages("a.csv", "Sales\nid,sum\n1,2\n"), [{"id": "1", "sum": "2"}])
    equal(messages("a.csv", 2 * "\ufeffname,city\nAnn,York\n"), 2 * [{"name": "Ann", "city": "York"}])
    equal(lines("a.csv", "name,age\nAnn,n/a\nBob,5\nCy,7\n"), [2, 3, 4])
    equal(lines("a.csv", "name,zip\nAnn,SW1\nBob,123\nCy,456\n\x1a"), [2, 3, 4])
    equal(lines("a.csv", "a,b\na,b,\na,b,c\n", "--header-line", "1", "--accept", "long-rows"), [3])


@test
def printed():
    """tables: the rules and counts that psql, sqlcmd and Markdown print are no messages"""
    for text in ("id|name\n1|Ann\n(1 row)\n", " id | name \n----+------\n  1 | Ann\n(1 row)\n\n",
                 "id,name\n--,----\n1,Ann\n\n(1 rows affected)\n", "| id | name |\n|---:|:---|\n| 1 | Ann |\n"):
        equal(messages("-", text), [{"id": "1", "name": "Ann"}])
        contains(notes("-", text), "left out")
    equal(lines("a.csv", "a,b\nx,---\n-,-\n(2 rows),y\n"), [2, 3, 4])


@test
def units_and_totals():
    """tables: a row of units or of totals is not sent silently"""
    rows = [{"id": "1", "name": "Ann", "sum": "2.50"}, {"id": "2", "name": "Bo", "sum": "4"}]
    text = "id,name,sum\n,,EUR\n1,Ann,2.50\n2,Bo,4\n"
    fails(["line 2", "units", "--header-line 1", "--resume-after 1"], "a.csv", text)
    equal(messages("a.csv", text, "--header-line", "1", "--resume-after", "1"), rows)
    text = table(",", rows) + "Total,,6.50\r\n,,\r\n"
    fails(["line 4", "totals", "--header-line 1", "--skip-bad"], "a.csv", text)
    equal(messages("a.csv", text, "--skip-bad"), rows)
    equal(lines("a.csv", text, "--header-line", "1"), [2, 3, 4])
    fails(["line 3", "totals"], "a.csv", "id,sum\n1,2\nTotal,2\n")
    equal(lines("a.csv", "firm,city,sum\nTotal,,1\nShell,,2\nTotal,Paris,3\n"), [2, 3, 4])


@test
def quotes():
    """tables: quotes that do not fit, and the line ends of old Macs"""
    fails(["line 3", "never closed"], "a.csv", "id,name\n1,Ann\n2,\"Bob\n3,Cy\n")
    fails(["line 2", "written twice", "--no-quotes"], "a.csv", "id,size\n1,\"5\" wide\"\n")
    equal(messages("a.csv", "id,size\n1,5\" wide\n"), [{"id": "1", "size": "5\" wide"}])
    equal(messages("a.tsv", 'id\ttext\n1\t"Hi" she said\n', "--no-quotes"), [{"id": "1", "text": '"Hi" she said'}])
    equal(messages("a.csv", table(",", end="\r")), ROWS)
    equal(messages("a.csv", "id,name\r1,Ann\r2,Bob\n"), [{"id": "1", "name": "Ann"}, {"id": "2", "name": "Bob"}])
    fails(["line 3:", "0x9F"], "a.csv", b"id,name\r1,Ann\r2,M\x9fller\r")


@test
def logs():
    """text: logs are lines, although they have commas"""
    for line in ('10.0.0.{n} - - [24/Dec/2026:13:35:00 +0000] "GET / HTTP/1.1" 200 1 "-" "Mozilla/5.0 (X11; Linux) '
                 'AppleWebKit/537.36 (KHTML, like Gecko)"', "2026-12-24 10:00:00,00{n} INFO started",
                 "Dec 24 10:00:0{n} host app[{n}]: started, listening",
                 "[Thu Dec 24 13:35:0{n} 2026] [error] no such file, sorry",
                 "INFO,started,{n}", "level=info msg=started, n={n}", "{n}"):
        raw = [line.replace("{n}", str(n)).encode() for n in range(1, 5)]
        equal(payloads("a.log", b"\n".join(raw)), raw)
        equal(keys("a.log", b"\n".join(raw), key="1"), [text.split()[0].decode() for text in raw])
    equal(messages("a.txt", "Hello, world\nGood, then\n"), [None, None])
    equal(messages("a.log", "INFO,started,web\nINFO,stopped,mail\n"), [None, None])


@test
def text_lines():
    """text: bytes stay as they are, and a field is the number of a word"""
    text = b"a M\xfcller\r\n\r\nb M\xe4ller \nc\n"
    equal(payloads("a.txt", text), [b"a M\xfcller", b"b M\xe4ller ", b"c"])
    equal(keys("a.txt", text, "--key", "none", key="2"), ["M\\xfcller", "M\\xe4ller", "none"])
    equal(lines("a.txt", text), [1, 3, 4])
    equal((payloads("a.txt", "a 1\rb 2\r"), lines("a.txt", "a 1\rb 2\r")), ([b"a 1", b"b 2"], [1, 2]))
    fails(["--key-from user", "number of a word", "--separator"], "a.log", "a b\nc d\n", key="user")
    fails(["--key-from 7: no message"], "a.log", "a b\nc d e\n", "--key", "none", key="7")
    equal(payloads("a.csv", "a,b\n1,2\n", "--input", "lines"), [b"a,b", b"1,2"])
    packed = gzip.compress(b"a\r\n")
    equal(payloads("a.gz", packed, "--input", "bytes"), [packed])


@test
def unicode():
    """encodings: UTF-8, and UTF-16 and UTF-32 with a byte order mark, need no option"""
    texts = {"a.csv": table(";"), "a.txt": table("\t"), "-": json.dumps(ROWS, indent=1)}
    for mark, encoding in ((b"", "utf-8"), (codecs.BOM_UTF8, "utf-8"), (codecs.BOM_UTF16_LE, "utf-16-le"),
                           (codecs.BOM_UTF16_BE, "utf-16-be"), (codecs.BOM_UTF32_LE, "utf-32-le"),
                           (codecs.BOM_UTF32_BE, "utf-32-be")):
        for name, text in texts.items():
            equal(messages(name, mark + text.encode(encoding), key="id"), ROWS)
        equal(payloads("a.log", mark + "one ä\r\ntwo\r\n".encode(encoding)), ["one ä".encode(), b"two"])
    for encoding in ("utf-16le", "utf-16be"):
        for name, text in {**texts, "a.json": texts["-"], "a.log": "one\ntwo\n"}.items():
            fails(["--encoding utf-16le or utf-16be"], name, text.encode(encoding))
        equal(messages("a.csv", table(";").encode(encoding), "--encoding", encoding), ROWS)
    fails(["line 2", "middle of a character"], "a.csv", "a,b\n1,2".encode("utf-16")[:-1])


@test
def other_encodings():
    """encodings: others are never guessed, and can be named"""
    rows = [{"id": "1", "name": "x" * 100}] * 3000 + [{"id": "2", "name": "Müller"}]
    for name, text, line in (("a.csv", table(",", rows), 3002),
                             ("a.ndjson", "\n".join(json.dumps(row, ensure_ascii=False) for row in rows), 3001)):
        raw = text.encode("windows-1252")
        fails([f"line {line}:", "0xFC", "--encoding windows-1252", "M\\xfcller"], name, raw)
        equal(messages(name, raw, "--encoding", "windows-1252"), rows)
    for encoding, text in (("latin1", "ü"), ("cp1252", "€"), ("macintosh", "ü"), ("shift_jis", "日本"), ("UTF-8", "ü"),
                           ("iso-8859-15", "€"), ("euc-kr", "한")):
        equal(payloads("a.log", text.encode(encoding), "--encoding", encoding), [text.encode()])
    fails(["line 2", "0x81"], "a.log", b"a\nb\x81", "--encoding", "windows-1252")
    fails(["line 2", "0xFC"], "a.log", b"a\nb\xfc", "--encoding", "ascii//IGNORE")
    fails(["--encoding ansi8", "windows-1252"], "a.csv", "a,b\n", "--encoding", "ansi8", status=2)


def zstd_frame(data, window_log=20):
    """With one block that is not compressed."""
    return b"\x28\xb5\x2f\xfd\0" + bytes([window_log - 10 << 3]) + (len(data) << 3 | 1).to_bytes(3, "little") + data


def pzstd_frame(data):
    return b"P*M\x18\4\0\0\0" + len(zstd_frame(data)).to_bytes(4, "little") + zstd_frame(data)


@test
def packed():
    """packed files are unpacked, also from a pipe, and refused if they are not whole"""
    text = table(",").encode()
    for pack in (gzip.compress, bz2.compress, lzma.compress, zstd_frame, pzstd_frame):
        equal(messages("a.csv.gz", pack(text)), ROWS)
        equal(messages("-", pack(text[:50]) + pack(text[50:])), ROWS)
        equal(messages("-", pack(b"")), [])
        for length in (13, 60, -3):
            fails(["could not read a.csv.gz", "truncated"], "a.csv.gz", pack(text)[:length])
        whole = pack(GOOD.encode())
        for rest in (whole[:1], whole[:5], whole[:13], b"x" + whole[1:], GOOD.encode()):
            fails(["could not read"], "-", whole + rest)
        if pack not in (zstd_frame, pzstd_frame):
            equal(lines("-", 2 * pack(GOOD.encode().rjust(1 << 19))), [1, 2])
    equal(messages("-", zstd_frame(text, window_log=30)), ROWS)
    stored = gzip.compress(text, compresslevel=0)
    fails(["damaged"], "a.csv.gz", stored.replace(b"Anna", b"Anne"))
    fails(["damaged"], "a.csv.gz", stored + text)
    equal(messages("a.csv.gz", stored + bytes(100)), ROWS)
    equal(messages("a.csv.gz", text), ROWS)
    with mock.patch.dict(os.environ, PATH=FOLDER.name):
        for program in ("queen", "cat"):
            Path(FOLDER.name, program).symlink_to(shutil.which(program, path=PATH))
        fails(['could not run "xz"', "Install xz"], "a.xz", lzma.compress(text))
    equal(payloads("-", "BZh is a word\n"), [b"BZh is a word"])


@test
def foreign():
    """archives and other binary files are refused"""
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w:gz") as archive:
        archive.addfile(tarfile.TarInfo("a.csv"))
    fails(["tar archive"], "a.tgz", data.getvalue())
    fails(["not text", "--input bytes"], "a.jpg", random.Random(1).randbytes(5000))
    fails(["lz4 -dc"], "-", b"\x04\x22\x4d\x18" + b"some text\n" * 20)
    fails(["RTF"], "a.csv", "{\\rtf1\\ansi\nid,name\\\n1,Ann}")
    fails(["XML or HTML"], "a.xls", "<html>\n<table>\n")


@test
def empty():
    """input without messages is no error"""
    for content in (b"", b"\n \n", codecs.BOM_UTF8, "id,name\n", "[]"):
        contains(notes("a.json" if content == "[]" else "a.csv", content), "would send 0 messages")


@test
def demo():
    """the demo settles lesser doubts by itself, and names its own variables for the others"""
    def read(name, text, **variables):
        Path(FOLDER.name, name).write_text(text)
        with mock.patch.dict(os.environ, variables, clear=True, PATH=os.environ["PATH"]), \
                contextlib.redirect_stdout(io.StringIO()):
            try:
                return [(event.key, event.message and json.loads(event.message), event.payload)
                        for event in demo_input.file_source(f"{FOLDER.name}/{name}").events()]
            except demo_input.InputError as error:
                return str(error)

    equal(read("a.csv", "id,n,sum\n,,EUR\nTotal,,2\n", KEY="id"),
          [("(none)", {"id": "", "n": "", "sum": "EUR"}, None), ("Total", {"id": "Total", "n": "", "sum": "2"}, None)])
    for line in ("<?xml ?>", "{'a': 1}"):
        equal(read("a.log", line, KEY="1"), [(line.split()[0], None, line.encode())])
    equal(read("a.csv", "a,b\n", SEPARATOR="none"), [("(none)", None, b"a,b")])
    equal(read("a.json", '{"n": 1, "d": [{"k": 7.0}]}', EVENTS="d", KEY="k"), [("7", {"k": 7.0}, None)])
    contains(read("a.csv", "17,Ann\n18,Bob\n"), "HEADER=1 if", "HEADER=0 if")
    equal(read("a.csv", "k,n\n7,8\n9\n")[1], ("(none)", {"k": "9"}, None))
    contains(read("a.log", GOOD + "x\n"), "line 2")
    equal(read("a.json", '{"d": [{"k": 7}]}', HEADER="1", EVENTS="d"), [("(none)", {"k": 7}, None)])
    equal(read("a.csv", "k,n\n7,8\n", HEADER="1", EVENTS="d"), [("(none)", {"k": "7", "n": "8"}, None)])
    equal(read("a.csv", "k,n\né,8\n", ENCODING="mac_latin2"),
          [("(none)", {"k": "é".encode().decode("mac_latin2"), "n": "8"}, None)])


@test
def random_tables():
    """random tables in random dialects come back equal"""
    draw = random.Random(33)
    pieces = ["a", "Zoë", "日本", "😀", " ", ",", ";", "\t", "|", '"', "'", "\n", "\r\n", "\\", "007", "1,5", "=1", "\x1b"]
    for _ in range(150):
        names = ["id", *draw.sample(["name", "city", "Größe", "unit price", "note"], draw.randint(1, 5))]
        rows = [{name: str(n) if name == "id" else "".join(draw.choices(pieces, k=draw.randrange(5))) for name in names}
                for n in range(draw.randint(1, 30))]
        separator, end = draw.choice(",;\t|"), draw.choice(["\n", "\r\n", "\r"])
        quoting = draw.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
        text = draw.choice(["", "", f"sep={separator}{end}", f"Report{end}{end}"])
        for cells in [names, *(row.values() for row in rows)]:
            csv.writer(line := io.StringIO(), delimiter=separator, quoting=quoting).writerow(cells)
            text += line.getvalue()[:-2] + end + draw.choice([""] * 8 + [end, separator * len(names) + end])
        data = text.removesuffix(draw.choice(["", end])).encode(draw.choice(["utf-8", "utf-8-sig", "utf-16"]))
        got = messages(draw.choice(["a.csv", "-"]), draw.choice([bytes, gzip.compress])(data))
        assert got == rows, f"{text!r} was read as {got!r}"


main()
