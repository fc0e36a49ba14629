"""Before and after the update of the extension to 2.0."""
# tier: more
from harness import Database, contains, equal, main, test
from workers import ANY_PORT, Worker, content_key, create, send

BOTH = ["jobs", "log"]
TOO_OLD = 'extension "queen" has version 1.4, but this program needs 2.0'
UPDATE = "Run ALTER EXTENSION queen UPDATE."


@test
def refused(db: Database) -> None:
    """commands say what to update, and change nothing"""
    send(db, 1)
    db.claim_version("1.4")
    for words in (["ls"], ["purge", "jobs", "-y"], ["send", "jobs", "-m", "2"], ["export", "jobs"], ["metrics"],
                  ["ui", "--listen", "0"], ["status", "--nodes"], ["work", "jobs", "--until-empty", "--", "true"],
                  ["work", "jobs", "-n", "1", "--", "true"]):
        equal(db.error(*words), f"queen: error: {TOO_OLD}\nqueen: hint: {UPDATE}\n")
    db.claim_version("2.0")
    equal([row["message"] for row in db.rows("ls", "jobs")], [1])


@test
def status(db: Database) -> None:
    """queen status reports the update as a problem, with the usual columns"""
    db.sql("SELECT queen.enqueue('held', '1'), queen.pause('held')")
    db.sql("SELECT queen.collect()")
    usual = db.rows("status", "--fail-on", "never")[0]
    db.claim_version("1.4")
    [problem] = db.rows("status", "--fail-on", "critical", status=4)
    equal((list(problem), problem["code"], problem["hint"]), (list(usual), "update_needed", UPDATE))
    contains(db.queen("status", "held", "--format", "table", status=4).stdout.decode(), TOO_OLD, UPDATE)
    db.sql("DROP EXTENSION queen CASCADE")
    contains(db.error("status"), "is not installed")


@test
def waiting_worker(db: Database) -> None:
    """a worker says once what it waits for, can be stopped meanwhile, and starts after the update"""
    send(db, 1)
    db.claim_version("1.4")
    with Worker(db, *BOTH, "--", "true") as worker:
        worker.wait(lambda: UPDATE in worker.notes())
        worker.stop()
    with Worker(db, *BOTH, "--", "true", QUEEN_HEALTH=ANY_PORT) as worker:
        worker.wait(lambda: TOO_OLD in worker.notes())
        equal([worker.probe(path)[0] for path in ("/live", "/ready", "/")], [200, 503, 404])
        db.claim_version("2.0")
        equal(worker.outcomes(2), [(queue, 1, "completed") for queue in BOTH])
        worker.wait(lambda: worker.probe("/ready") == (200, "ok"))
        worker.stop()
        equal(worker.notes().count(UPDATE), 1)


@test
def old_options(db: Database) -> None:
    """--defaults takes only 1.4, and is not advertised; the options that are gone are errors"""
    for options, variable in (["--defaults=1.3"], "1.4"), (["--defaults="], ""), ([], "1.3"), ([], "2.0"):
        contains(db.error("work", "jobs", *options, "--", "true", status=2, QUEEN_DEFAULTS=variable),
                 "--defaults" if options else "QUEEN_DEFAULTS", "no longer needed")
    for words in ["work", "--help"], ["manual"], ["completion", "--", "work", "--"]:
        text = db.queen(*words).stdout.decode().replace("\\&", "").replace("\\", "")
        assert "--results" in text and "--defaults" not in text, words
    for option in "--idempotency-key=content", "--on-410=retry", "--retries=queue":
        contains(db.error("work", "jobs", option, "--url", "http://127.0.0.1:1", status=2), option.partition("=")[0])
    contains(db.error("send", "jobs", "--exact-keys", "-m", "1", status=2), "--exact-keys")


@test
def idempotency_keys(db: Database) -> None:
    """a message from before the update keeps its plain key, unless the worker has the defaults of 1.4"""
    create(db)
    say_key = "--", "sh", "-c", 'read m; echo "$m $QUEEN_MESSAGE_ID $QUEEN_IDEMPOTENCY_KEY"'
    for options, variable, is_plain in ([], "", True), (["--defaults=1.4"], "", False), ([], "1.4", False):
        send(db, 1)
        db.sql("SELECT pg_sleep(0.002)")  # an id has only the millisecond
        db.sql("SELECT setval('queen.updated_at', floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint)")
        send(db, 2)
        done = db.queen("work", *BOTH, "--until-empty", *options, *say_key, QUEEN_DEFAULTS=variable)
        seen = sorted(line.split() for line in done.stderr.decode().splitlines())
        equal([message for message, _, _ in seen], ["1", "1", "2", "2"])
        for message, id, key in seen:
            equal(key, id if is_plain and message == "1" else content_key(id, message.encode()))


main()
