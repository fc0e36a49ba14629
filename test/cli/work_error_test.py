"""What queen work makes of a handler's error output."""
# tier: more
import json
import shutil
import sys
import tempfile
from pathlib import Path

from harness import contains, equal, main, test
from workers import Endpoint

# Each logs, fails 200 calls deep with its input as the message, and logs again.
PROGRAMS = {
    "job.sh": ("sh", 'exec >&2; echo "INFO starting"; echo "Error: $(cat)"; seq -f "INFO removing %g" 300; exit 1',
               "Error: {}"),
    "job.py": (sys.executable, """import atexit, logging
atexit.register(logging.warning, "closing")
def a(n): return b(n - 1) if n else {}[input()]
def b(n): return a(n)
try: 1 / 0
except Exception: logging.exception("ignored")
a(100)""", "KeyError: '{}'"),
    "job.js": ("node", """Error.stackTraceLimit = 200;
console.error(new Error('ignored'));
process.on('exit', () => console.error('closing'));
const message = `${require('fs').readFileSync(0)}\\nsecond line`;
(function call(n) { if (n) call(n - 1); throw new RangeError(message, { cause: new Error('inner') }); })(200);""",
               "RangeError: {}"),
    "job.rb": ("ruby", """warn "starting"
at_exit { warn "closing" }
def call(n) = n > 0 ? call(n - 1) : (1 / 0 rescue raise IOError, "#{$stdin.read}\\nsecond line")
call(200)""", "{} (IOError)"),
}

JAVA_FRAMES = "\tat shop.billing.Gateway.charge(Gateway.java:40)\n" * 1000
GO_FRAMES = "main.reportError(0xc000012345)\n\t/srv/shop/main.go:12 +0x2c\n" * 100
TRACEBACK = 'Traceback (most recent call last):\n  File "job.py", line 1, in <module>\n    run()\n'
OUTPUTS = {
    f'starting\nException in thread "main" java.lang.IllegalStateException: no card\n{JAVA_FRAMES}'
    f"Caused by: java.io.IOException: reset\n{JAVA_FRAMES}":
        "java.lang.IllegalStateException: no card; Caused by: java.io.IOException: reset",
    f"12:00:01 ERROR job failed\nshop.Declined: no card\n{JAVA_FRAMES}12:00:02 INFO 1 failed": "shop.Declined: no card",
    f"starting\npanic: no card\n\ngoroutine 1 [running]:\n{GO_FRAMES}exit status 2": "panic: no card",
    "2026/03/02 09:14:07 starting\n2026/03/02 09:14:08 no card\nexit status 1": "? no card",
    'level=error msg="no card" user="ann"\nlevel=info msg="closing"': 'level=error msg="no card" user="?"',
    "thread 'main' panicked at src/main.rs:2:5:\nno card\nnote: run with `RUST_BACKTRACE=1`": "no card",
    "PHP Fatal error:  Uncaught Exception: no card in job.php:1\nStack trace:\n#0 {main}\n  thrown in job.php":
        "PHP Fatal error: Uncaught Exception: no card in job.php:?",
    "job.js:1\nthrow error\n^\nno card\n(Use `node --trace-uncaught ...` to show where)\n\nNode.js v20.20.2": "no card",
    f"{TRACEBACK}shop.Declined: no card\nDETAIL: it failed": "shop.Declined: no card",
    f"{TRACEBACK}OSError: ignored\nINFO going on\nno card": "no card",
    "starting\n  | ExceptionGroup: tasks (1 sub-exception)\n    | OSError: no card\n    +-----": "OSError: no card",
    "Error: ignored\n" + "copying\n" * 30 + " 10%\r100%\rno card\r\n": "no card",
    "+ cp a\ncp: missing operand\nTry 'cp --help' for more information.\n+ exit 1": "cp: missing operand",
    "INFO starting\n" * 50000 + "no card": "no card",
}


def fail(db, queue, texts, *handler):
    """The error and the cause of a job for each text."""
    db.sql("""SELECT queen.create_queue(%s, 'work', '{"max_delivery_attempts": 1}')""", queue)
    db.sql("SELECT queen.enqueue_bytes(%s, convert_to(text, 'UTF8')) FROM unnest(%s) text", queue, list(texts))
    db.queen("work", queue, "-n", str(len(texts)), *handler)
    return db.sql("SELECT error, queen.error_cause(error) FROM queen.search_dead(%s) ORDER BY message_id", queue)


@test
def programs(db):
    """the cause is the program's error, between log lines and with a long trace"""
    messages = ["disk full", "card declined"]
    for name, (interpreter, source, cause) in PROGRAMS.items():
        if not shutil.which(interpreter):
            print(f"ok work_error: {name} # SKIP not available: {interpreter}")
            continue
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, name).write_text(source)
            found = fail(db, name, messages, "--", interpreter, f"{directory}/{name}")
        equal([it for _, it in found], [f"exit status 1: {cause.format(message)}" for message in messages])


@test
def outputs(db):
    """the cause is found in the output of Java, Go, Rust, PHP, loggers and tools"""
    for (_, cause), expected in zip(fail(db, "jobs", OUTPUTS, "--", "sh", "-c", "cat >&2; exit 1"), OUTPUTS.values(),
                                    strict=True):
        equal(cause, f"exit status 1: {expected}")


@test
def long_trace(db):
    """an error keeps both ends of a long trace, and cuts no character"""
    texts = [f"Error: {pad}{'€' * 200}\n" + "".join(f"  at {'€' * 20}:{n}\n" for n in range(500)) + pad
             for pad in ("a", "aa", "aaa")]
    for error, _ in fail(db, "jobs", texts, "--", "sh", "-c", "cat >&2; exit 1"):
        contains(error, "€:0\n", "\n...\n", "€:499\n")
        assert len(error.encode()) < 3600 and "\\x" not in error, error


@test
def responses(db):
    """the cause is the text of an error page, or all of indented JSON"""
    bodies = ["<!DOCTYPE html>\n<html>\n<body>\n<pre>Error: no card<br> &nbsp;at charge</pre>\n</body>",
              json.dumps({"error": "no card"}, indent=2), "\nno card\n  at charge"]
    with Endpoint(lambda request: (500, {}, request.body)) as endpoint:
        found = fail(db, "jobs", bodies, "--url", endpoint.url)
    equal([cause.removeprefix("HTTP status 500: ") for _, cause in found],
          ["Error: no card", '{ "error": "no card" }', "no card"])
    assert all(error.endswith(body.strip()) for (error, _), body in zip(found, bodies))


main()
