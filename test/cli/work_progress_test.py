"""The progress that a program of queen work reports."""
# tier: more
from harness import equal, main, test
from workers import Worker, create, dead, send

# writes to standard error what the test puts into the pipe "say"
SPEAKER = ["--", "sh", "-c", "mkfifo say; while :; do cat say >&2; done"]


def progress(db):
    return db.value("SELECT (headers -> 'queen_progress') - 'at' FROM queen.list_jobs('jobs')")


@test
def lines(db):
    """a line on standard error becomes the job's progress, and is not shown"""
    create(db)
    send(db, 1, queues=["jobs"])
    flood = b"".join(b"queen-progress: %d/100000 rows\n" % done for done in range(50001))
    with Worker(db, "jobs", *SPEAKER) as worker:
        worker.wait((worker.directory / "say").exists)
        for output, expected in [
            (flood, {"done": 50000, "total": 100000, "text": "rows"}),
            (b"before\nqueen-progress:0.5\r\nqueen-prog", {"done": 0.5}),
            (b"ress: 1/-2 nan\n", {"text": "1/-2 nan"}),
            (b'queen-progress: 1e18 <b>\0\xff"' + "👑".encode() * 50000 + b"\nafter\n",
             {"done": 10 ** 18, "text": '<b>\\x00\\xff"' + "👑" * 188}),
        ]:
            (worker.directory / "say").write_bytes(output)
            worker.wait(lambda: progress(db) == expected)
        worker.wait(lambda: "after" in worker.notes())
        equal(worker.notes(), "before\nafter\n")


@test
def errors(db):
    """an error has all output but the lines of progress"""
    create(db, attempts=1)
    send(db, 1)
    lines = r"no queen-progress: 1\nqueen-progress: 1/2 failed\nqueen-progress\nqueen-progress: 2"
    program = f"printf '{lines}' >&2; exit 1"
    with Worker(db, "jobs", "log", "-n", "2", "--", "sh", "-c", program) as worker:
        worker.end()
    for *_, error in dead(db):
        equal(error.splitlines()[-2:], ["no queen-progress: 1", "queen-progress"])
    equal(len(dead(db)), 2)


main()
