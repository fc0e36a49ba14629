"""queen work with a URL."""
# tier: more
import base64
import hmac
import itertools
import json
import socket
import ssl
import subprocess
import tempfile
import threading
from pathlib import Path
from urllib.parse import unquote

from harness import contains, equal, main, test
from workers import TRACEPARENT, TRACESTATE, Endpoint, Worker, content_key, create, dead, next_attempts, send

BOTH = ["jobs", "log"]
SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"   # of the test vector of Standard Webhooks


def signature(secret, webhook_id, timestamp, body):
    key = base64.b64decode(secret.removeprefix("whsec_"))
    return "v1," + base64.b64encode(hmac.digest(key, f"{webhook_id}.{timestamp}.".encode() + body, "sha256")).decode()


def drain(db, endpoint, *arguments, **options):
    return db.rows("work", "--until-empty", "--url", endpoint.url, *arguments, **options)


@test
def request(db):
    """a POST has the message, its idempotency key and its trace context, and connections are kept"""
    headers = {"tracestate": TRACESTATE, "traceparent": TRACEPARENT}
    job = db.value("SELECT queen.enqueue('jobs', '{\"n\": 1.10}', key => 'alice', headers => %s)",
                   json.dumps({"queen_type": "mail\r\nX-Shop: 8"}))
    pushed = db.value("SELECT queen.push_bytes('log', %s, 'p', %s)", bytes(range(256)) * 5000, json.dumps(headers))
    db.sql("SELECT queen.push_bytes('log', '', 'p')")
    with Endpoint() as endpoint:
        equal([row["outcome"] for row in drain(db, endpoint, *BOTH, "-g", "hooks", "-H", "X-Shop: 7")],
              ["completed"] * 3)
    first, second, third = sorted(endpoint.requests, key=lambda one: one.headers["Queen-Queue"])
    equal((first.body, second.body, third.body), (b'{"n": 1.10}', bytes(range(256)) * 5000, b""))
    job_key, pushed_key = content_key(job, first.body), content_key(pushed, second.body)
    for got, expected in [
            (first, {"Content-Type": "application/json", "Idempotency-Key": job_key, "webhook-id": job_key,
                     "Queen-Queue": "jobs", "Queen-Key": "alice", "Queen-Partition": None, "traceparent": None,
                     "webhook-signature": None, "Queen-Type": "mail%0D%0AX-Shop: 8"}),
            (second, {"Content-Type": "application/octet-stream", "Idempotency-Key": pushed_key,
                      "Queen-Message-Id": pushed,
                      "Queen-Group": "hooks", "Queen-Partition": "p", "Queen-Offset": "0", "Queen-Attempt": "1",
                      "Queen-Headers": json.dumps(headers), "X-Shop": "7", "Expect": None, **headers})]:
        equal({name: got.headers[name] for name in expected}, expected)
    equal(len({one.port for one in endpoint.requests}), 1)


@test
def signed(db):
    """requests are signed as in Standard Webhooks, with each secret of a variable or a file"""
    equal(signature(SECRET, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, b'{"test": 2432232314}'),
          "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=")
    padded = [base64.b64encode(bytes(range(size))).decode() for size in (31, 32, 64)]
    create(db)
    with tempfile.NamedTemporaryFile("w") as file, Endpoint() as endpoint:
        print(*padded, sep="\r\n", file=file, flush=True)
        for arguments, secrets in [([], [SECRET]), (["--secret-file", file.name], padded)]:
            send(db, {"test": 2432232314}, queues=["jobs"])
            drain(db, endpoint, "jobs", *arguments, QUEEN_WEBHOOK_SECRET=SECRET)
            _, headers, body, _ = endpoint.requests.pop()
            content = headers["webhook-id"], headers["webhook-timestamp"], body
            equal(headers["webhook-signature"], " ".join(signature(secret, *content) for secret in secrets))


@test
def statuses(db):
    """2xx completes, 422 is dead at once, and others are retried with the same key, also as dead letters"""
    create(db, attempts=2)
    send(db, 200, 422, 500, 404, 299)
    with Endpoint(lambda request: (int(request.body), {}, b"no \xff amount \0")) as endpoint:
        for _ in range(2):
            rows = drain(db, endpoint, *BOTH)
            equal(dead(db), [(queue, status, attempts, f"HTTP status {status}: no \\xff amount \\x00")
                             for queue in BOTH for status, attempts in [(404, 2), (422, 1), (500, 2)]])
            db.sql("SELECT queen.retry_dead(q, before => 'infinity', out_of_order => true) FROM unnest(%s) q", BOTH)
    assert all(row["error"].startswith("HTTP status") for row in rows)
    equal(len({one.headers["Idempotency-Key"] for one in endpoint.requests}), 10)


@test
def no_other_address(db):
    """no redirect is followed, and a message adds no header and names no address"""
    create(db, attempts=1)
    with Endpoint() as other, Endpoint(lambda request: (int(request.body), {"Location": other.url}, b"")) as endpoint:
        headers = {"traceparent": "a\r\nX-Injected: 1", "tracestate": "b", "url": other.url, "Host": "é\n%41"}
        send(db, 302, 307, partition=" é: 100% ", headers=headers)
        send(db, 204, headers={"traceparent": TRACEPARENT, "tracestate": "a\nX-Injected: 1", "large": "x" * 100_000})
        drain(db, endpoint, "log")
    equal(other.requests, [])
    equal([error for *_, error in dead(db)], [f"HTTP status {n} (redirects are not followed)" for n in (302, 307)])
    by_body = {one.body: one.headers for one in endpoint.requests}
    odd, large = by_body[b"302"], by_body[b"204"]
    equal((odd["X-Injected"], odd["traceparent"], odd["tracestate"]), (None, None, None))
    equal((unquote(odd["Queen-Partition"]), json.loads(unquote(odd["Queen-Headers"]))), (" é: 100% ", headers))
    equal((large["X-Injected"], large["traceparent"], large["Queen-Headers"]), (None, TRACEPARENT, None))


@test
def retry_after(db):
    """Retry-After sets the delay, as seconds or as a date, and costs no attempt with 429"""
    def minutes_until(job):
        return db.sql("SELECT state, attempts, round(extract(epoch FROM run_at - enqueued_at) / 1800) * 30"
                      " FROM queen.get_job('jobs', %s)", job)[0]

    create(db)
    date = {"Date": "Mon, 01 Jan 2001 00:00:00 GMT", "Retry-After": "Mon, 01 Jan 2001 02:00:00 GMT"}
    for status, headers, expected in [(500, {"Retry-After": "3600"}, ("retrying", 1, 60)),
                                      (500, date, ("retrying", 1, 120)),
                                      (500, {"retry-after": " 3600\t"}, ("retrying", 1, 60)),
                                      (429, {"Retry-After": "3600"}, ("scheduled", 0, 60)),
                                      (503, {"Retry-After": "9" * 30}, ("scheduled", 0, 24 * 60)),
                                      (500, {"Retry-After": "soon"}, ("ready", 1, None))]:
        job = db.value("SELECT queen.enqueue('jobs', '1')")
        with Endpoint(lambda request: (status, headers, b"")) as endpoint:
            with Worker(db, "jobs", "-n", "1", "--url", endpoint.url) as worker:
                worker.log(1)
        equal(minutes_until(job)[:3 if expected[2] else 2], expected[:3 if expected[2] else 2])


@test
def partition_waits(db):
    """in a log, Retry-After holds back the partition even after the worker has stopped, but not the others"""
    create(db)
    for status in (500, 429):
        send(db, status, 200, queues=["log"], partition=str(status))
        with Endpoint(lambda request: (int(request.body), {"Retry-After": "3600"}, b"")) as endpoint:
            with Worker(db, "log", "--url", endpoint.url) as worker:
                worker.wait(lambda: endpoint.requests)
                send(db, 200, queues=["log"], partition="other")
                equal(worker.log(2)[1]["partition"], "other")
                worker.stop()
        equal(db.sql("SELECT 1 FROM queen.pop('log', partition => %s)", str(status)), [])


@test
def down(db):
    """an endpoint that is down uses up no attempts, and gets the messages in order when it is back"""
    create(db, attempts=1)
    for answer in ("refuses", None, 429, 502, 503, 504):
        send(db, 1, 2, 3)
        with Endpoint(lambda request: answer, listens=answer != "refuses") as endpoint:
            with Worker(db, *BOTH, "-c", "2", "--until-empty", "--url", endpoint.url) as worker:
                contains(worker.log(2)[0]["error"],
                         {"refuses": "Connection refused", None: "no response"}.get(answer, "HTTP"))
                endpoint.answer = lambda request: 204
                if not endpoint.listens:
                    endpoint.listen()
                worker.end()
                done = [row for row in worker.log() if row["outcome"] != "returned"]
        equal([(row["attempt"], row["outcome"]) for row in done], [(1, "completed")] * 6)
        offsets = [row["msg_offset"] for row in done if row["queue"] == "log"]
        equal(offsets, sorted(offsets))


@test
def shutting_down(db):
    """an endpoint that finishes its last requests while it refuses new ones uses up no attempts either"""
    def answer(request):
        if request.body == b"1":
            may_finish.wait()
        return 204 if request.body == b"1" else 502

    may_finish = threading.Event()
    create(db, attempts=1)
    send(db, 1, 2, queues=["jobs"])
    with Endpoint(answer) as endpoint, Worker(db, "jobs", "-c", "2", "--url", endpoint.url) as worker:
        worker.log(1)
        may_finish.set()
        equal([row["outcome"] for row in worker.log(3)[:3]], ["returned", "completed", "returned"])


@test
def to_blame(db):
    """a message that alone gets 502 while others succeed uses up its attempts"""
    def is_dead():
        send(db, 200, partition="other")
        return len(dead(db)) == 2

    create(db, attempts=2)
    send(db, 502)
    with Endpoint(lambda request: int(request.body)) as endpoint, Worker(db, *BOTH, "--url", endpoint.url) as worker:
        worker.wait(is_dead)
    equal(dead(db), [("jobs", 502, 2, "HTTP status 502"), ("log", 502, 2, "HTTP status 502")])


@test
def failing(db):
    """while every message fails its only attempt, the worker tries one at a time, with growing pauses"""
    create(db, attempts=1)
    send(db, *range(1000), queues=["jobs"])
    with Endpoint(lambda request: 500) as endpoint, Worker(db, "jobs", "--url", endpoint.url) as worker:
        worker.log(14)
        # the pauses so far make 1.5 s; a slow machine only makes them longer
        assert db.value("SELECT max(dead_at) - min(dead_at) > '1.4 s' FROM queen.search_dead('jobs')")
        assert len(dead(db)) < 30


@test
def bad_batch(db):
    """while every message fails, retries are held back, and untried messages go on"""
    create(db, attempts=1000, retry_delay="1 hour")
    send(db, *[500] * 50, 200, queues=["jobs"])
    with Endpoint(lambda request: int(request.body)) as endpoint, Worker(db, "jobs", "--url", endpoint.url) as worker:
        equal(worker.log(51)[50]["outcome"], "completed")
        contains(worker.notes(), "failed in a row")
        db.sql("SELECT queen.run_job('jobs', message_id) FROM queen.list_jobs('jobs')")
        equal({(row["outcome"], row["error"]) for row in worker.log(101)[51:]},
              {("failed", "HTTP status 500"),
               ("returned", "held back while all requests fail; the latest: HTTP status 500")})


@test
def limited_key(db):
    """one key's Retry-After stops no other key, and with --on-429 pause-key its other jobs are not posted"""
    create(db)
    for options, refusals in ([], 20), (["--on-429", "pause-key"], 1):
        db.sql("""SELECT queen.enqueue('jobs', '429', key => 'busy'), queen.enqueue('jobs', '200', key => 'other')
            FROM generate_series(1, 20)""")
        with Endpoint(lambda request: (int(request.body), {"Retry-After": "3600"}, b"")) as endpoint:
            with Worker(db, "jobs", *options, "--url", endpoint.url) as worker:
                equal(worker.outcomes(40), [("jobs", 1, "completed")] * 20 + [("jobs", 1, "returned")] * 20)
                equal(worker.notes().count("--on-429 pause-key"), 0 if options else 1)
        equal(len(endpoint.requests), 20 + refusals)


@test
def gone(db):
    """410 is dead at once, but many in a row slow the worker down"""
    create(db)
    send(db, 1)
    with Endpoint(lambda request: 410) as endpoint:
        equal([row["outcome"] for row in drain(db, endpoint, *BOTH)], ["dead"] * 2)
        send(db, *range(10), queues=["jobs"])
        contains(db.error("work", "jobs", "-n", "10", "--url", endpoint.url, status=0), "slowing down")


@test
def broken_reuse(db):
    """a request whose reused connection breaks is not repeated behind the worker's back"""
    answers = iter([204, None, 204, None, 204])
    create(db)
    send(db, 1, 2, queues=["log"])
    db.sql("SELECT queen.push_bytes('log', '', 'p')")   # libcurl needs no rewinding to repeat an empty body
    with Endpoint(lambda request: next(answers)) as endpoint:
        equal([row["outcome"] for row in drain(db, endpoint, "log")],
              ["completed", "returned", "completed", "returned", "completed"])


@test
def silent_tunnel(db):
    """a tunnel that the proxy never opens costs no attempt"""
    create(db, attempts=1)
    send(db, 1)
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        address = f"127.0.0.1:{proxy.getsockname()[1]}"
        with Worker(db, "jobs", "--timeout", "300ms", "--url", f"https://{address}/", https_proxy=address) as worker:
            equal(worker.log(1)[0]["outcome"], "returned")


@test
def corrected(db):
    """a correction gets a new idempotency key, and a retry does not"""
    create(db, attempts=2)
    job = db.value("""SELECT (queen.enqueue_array('jobs', ARRAY['{"to":"ann"}']))[1]""")
    with Endpoint(lambda request: 400) as endpoint:
        drain(db, endpoint, "jobs")
        contains(db.rows("run", "jobs", job, "--message", "2")[0]["outcome"], "idempotency key is the same")
        for _ in range(2):
            drain(db, endpoint, "jobs")
            db.sql("SELECT queen.retry_dead('jobs', before => 'infinity')")
    equal([one.headers["Idempotency-Key"] for one in endpoint.requests],
          [content_key(job, body) for body in [b'{"to": "ann"}'] * 2 + [b"2"] * 4])


@test
def bounded(db):
    """an endless response is cut off, and one that does not come times out"""
    create(db, attempts=1)
    send(db, 200, 500, queues=["log"])
    with Endpoint(lambda request: (int(request.body), {}, itertools.repeat(b"x" * 10000))) as endpoint:
        equal([row["error"] for row in drain(db, endpoint, "log", "--timeout", "0")],
              [None, "HTTP status 500: " + "x" * 500])
    send(db, 1, queues=["log"])
    with Endpoint(lambda request: threading.Event().wait()) as endpoint:
        equal(drain(db, endpoint, "log", "--timeout", "200ms")[-1]["error"], "timed out after 200 ms")


@test
def interrupted(db):
    """a request is abandoned when its job is cancelled, and given back when the worker stops"""
    create(db, lease=3, attempts=1000)
    send(db, 1, queues=["jobs"])
    with Endpoint(lambda request: threading.Event().wait()) as endpoint:
        with Worker(db, *BOTH, "-c", "2", "--timeout", "0", "--stop-timeout", "0", "--url", endpoint.url) as worker:
            worker.wait(lambda: endpoint.requests)
            db.sql("SELECT queen.cancel_jobs('jobs', 'running, ready')")
            equal(worker.log(1)[0]["outcome"], "lost")
            db.sql("""SELECT queen.configure('jobs', '{"visibility_timeout": 3600}'),
                queen.configure('log', '{"lease_time": 3600}')""")
            send(db, 2)
            worker.wait(lambda: [one.body for one in endpoint.requests].count(b"2") == 2)
            worker.stop()
    equal(next_attempts(db), [("jobs", 1), ("log", 1)])


@test
def credentials(db):
    """credentials reach the endpoint, but neither the log nor an error, even if it repeats them"""
    def echo(request):
        parts = request.path, request.headers["Authorization"], request.headers["X-Key"].split()[1], "p@ssword", SECRET
        return 400, {}, " ".join(parts).encode()

    secrets = ["p@ssword", "p%40ssword", "path-token-0123456789", "query-token", "header-token", SECRET[6:],
               base64.b64encode(b"shop:p@ssword").decode()]
    create(db, attempts=1)
    send(db, 1)
    with tempfile.NamedTemporaryFile("w") as file, Endpoint(echo, listens=False) as endpoint:
        print("X-Key: Bearer header-token\n\nContent-Type: text/plain", file=file, flush=True)
        url = endpoint.url.replace("//", "//shop:p%40ssword@") + "hooks/path-token-0123456789?key=query-token"
        with Worker(db, *BOTH, "--until-empty", "--url", url, "-H", f"@{file.name}",
                    QUEEN_WEBHOOK_SECRET=SECRET) as worker:
            worker.log(1)
            endpoint.listen()
            worker.end()
            shown = f"{worker.log()} {worker.notes()} {dead(db)}"
    equal(endpoint.requests[0].headers["Authorization"], "Basic " + secrets[-1])
    equal(endpoint.requests[0].headers.get_all("Content-Type"), ["text/plain"])
    contains(shown, "HTTP status 400: ")
    equal([secret for secret in secrets if secret in shown], [])


@test
def tls(db):
    """a certificate must be trusted"""
    create(db, attempts=1)
    send(db, 1)
    with tempfile.TemporaryDirectory() as directory:
        key, certificate = Path(directory, "key"), Path(directory, "certificate")
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=test", "-keyout", key,
                        "-out", certificate, "-addext", "subjectAltName=IP:127.0.0.1"], check=True, capture_output=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        with Endpoint(tls=context) as endpoint:
            with Worker(db, "jobs", "--url", endpoint.url) as worker:
                contains(worker.log(1)[0]["error"], "could not connect", "certificate")
            equal(drain(db, endpoint, "log", SSL_CERT_FILE=str(certificate))[0]["outcome"], "completed")


@test
def usage(db):
    """a bad URL, header or secret is refused without being quoted"""
    with Endpoint() as endpoint:
        url = ["--url", endpoint.url]
        for arguments, secret, cause in [
                (["--url", "file:///dev/null?hidden"], SECRET, "http://"), (["--url", ""], SECRET, "http://"),
                (["--url", "127.0.0.1/hidden"], SECRET, "http://"), ([*url, "-H", "hidden"], SECRET, "header 1"),
                ([*url, "-H", "A: b", "-H", "B: hidden\r\nC: d"], SECRET, "header 2"),
                ([*url, "-H", "A: "], SECRET, "empty"),
                ([*url, "-H", "idempotency-key: hidden"], SECRET, "cannot be set"), (url, "", "empty"),
                (url, "whsec_hidden", "24 bytes"), (url, "hidden!" * 8, "base64"),
                ([*url, "--secret-file", "/dev/null"], SECRET, "empty")]:
            error = db.error("work", "jobs", *arguments, status=2, QUEEN_WEBHOOK_SECRET=secret)
            contains(error, cause)
            assert "hidden" not in error, error


main()
