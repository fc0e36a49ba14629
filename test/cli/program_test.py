"""What all commands have in common: help, manual page, completion, connecting."""
# tier: quick
import os
import re
import subprocess
import tempfile
from pathlib import Path

from harness import contains, equal, main, test, until


def commands(db):
    return re.findall(r"^  ([a-z]+) {2,}", db.queen("--help").stdout.decode(), re.M)


def completed(db, *words):
    """What bash offers for the last word, of which it replaces only what follows a colon."""
    script = '''source <(queen completion bash); COMP_LINE="queen $*"; COMP_POINT=${#COMP_LINE}; last=${!#}
                _queen queen "${last##*:}"; printf "%s\\n" "${COMPREPLY[@]}"'''
    done = subprocess.run(["bash", "-c", script, "bash", *words], env=db.environment, capture_output=True, text=True)
    equal(done.stderr, "")
    return [line for line in done.stdout.splitlines() if line]


@test
def help_and_manual(db):
    """every command has help with an example, and all its options are in the manual page"""
    page = db.queen("manual").stdout.decode().replace("\\&", "").replace("\\-", "-")
    contains(commands(db), "status", "ls", "show", "send", "tail", "export", "import", "dead", "work", "ui", "metrics")
    for command in commands(db):
        text = db.queen(command, "--help", PGHOST="/nowhere").stdout.decode()
        contains(text, f"queen {command} ", "Examples:")
        contains(page, f".SS queen {command} ", *re.findall(r"^ {2,6}(?:-\w, )?(--[a-z-]+)", text, re.M))


@test
def statuses(db):
    """a wrong command line, a missing server and a missing extension have their own messages and statuses"""
    contains(db.error("lst", status=2), 'unknown command "lst"')
    contains(db.error("retry", "mail", status=2), "queen dead QUEUE --retry")
    contains(db.error("ls", "--colour", status=2), "--colour", "queen ls --help")
    contains(db.error("ls", status=3, PGHOST="/nowhere"), "/nowhere")
    contains(db.error("ls", "-d", "postgres"), "CREATE EXTENSION queen")


@test
def closed_output(db):
    """output to a closed descriptor fails, and does not go to whatever has been opened since"""
    db.sql("SELECT queen.create_queue('here', 'work')")
    done = subprocess.run(["sh", "-c", "queen ls <&- >&-"], env=db.environment, capture_output=True, text=True)
    contains(done.stderr, "could not write to standard output")


@test
def sql_ascii(db):
    """bytes that are not UTF-8 are blamed on the encoding of the database"""
    db.sql("CREATE DATABASE unchecked ENCODING SQL_ASCII LOCALE 'C' TEMPLATE template0")
    db.sql("CREATE EXTENSION queen; SELECT queen.enqueue('old', convert_from('\\x22fc22', 'SQL_ASCII')::jsonb)",
           dbname="unchecked")
    contains(db.error("ls", "old", "-d", "unchecked"), "0xfc", "SQL_ASCII")
    db.sql("DROP DATABASE unchecked WITH (FORCE)")


@test
def connecting(db):
    """the database is named by an option, a URI, a connection string or a service"""
    db.sql("SELECT queen.create_queue('here', 'work')")
    host = os.environ["PGHOST"]
    services = tempfile.NamedTemporaryFile("w", buffering=1)
    services.write(f"[shop]\nhost={host}\ndbname={db.name}\n")
    elsewhere = {"PGHOST": "/nowhere", "PGDATABASE": "none", "PGSERVICEFILE": services.name}
    for arguments in (["ls", "-h", host, "-d", db.name], ["-d", f"postgresql:///{db.name}?host={host}", "ls"],
                      ["ls", f"--dbname=host={host} dbname={db.name}"], ["ls", "-d", "service=shop"]):
        equal([row["queue"] for row in db.rows(*arguments, **elsewhere)], ["here"])


@test
def secrets(db):
    """ps shows no password, URL or header, and they still take effect"""
    db.sql("SELECT queen.create_queue('mail', 'work')")
    for name in ["-d", f"dbname={db.name} password=s3cret"], [f"--db=postgresql://:s3cret@/{db.name}"]:
        started = db.value("SELECT now()")
        worker = subprocess.Popen(["queen", *name, "work", "mail", "--url=http://127.0.0.1:1/s3cret", "-HA: s3cret",
                                   "--header", "B: s3cret"], env={**os.environ, "PGAPPNAME": "hiding"})
        try:
            assert until(lambda: db.sql("SELECT 1 FROM pg_stat_activity WHERE application_name = 'hiding' "
                                        "AND datname = current_database() AND backend_start > %s", started))
            words = Path(f"/proc/{worker.pid}/cmdline").read_bytes()
            assert b"s3cret" not in words and b"work\0mail\0--url=*" in words, words
        finally:
            worker.terminate()
            worker.wait()


@test
def completion(db):
    """bash completes commands, options and queues, whose names stay text"""
    db.sql("SELECT queen.create_queue(name, 'work') FROM unnest(%s) name",
           ["mail", "ma $(touch x)", "ma\u202eil", "sms:high"])
    equal(completed(db, "ex"), ["export"])
    equal(completed(db, "-d", "ls", "wo"), ["workers", "work"])
    equal(completed(db, "metrics", "--li"), ["--listen"])
    equal(completed(db, "show", "m"), [r"ma\ \$\(touch\ x\)", "mail"])
    equal(completed(db, "work", "mail", "s"), ["sms:high"])
    equal(completed(db, "show", "sms:h"), ["high"])
    equal(completed(db, "show", r"ma\ "), [r"ma\ \$\(touch\ x\)"])
    equal(len(completed(db, "show", "-d", f"postgresql:///{db.name}", "")), 3)
    equal(completed(db, "show", "--dbname=postgres", "m"), [])
    # where nothing is offered, the shell offers files
    equal(completed(db, "send", "mail", "m"), [])
    equal(completed(db, "work", "mail", "--", "m"), [])


main()
