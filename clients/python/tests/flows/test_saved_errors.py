"""What a replayed error keeps, and what is never saved."""

import asyncio
import enum
import json
import threading
import urllib.request
from collections import namedtuple
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from wsgiref.headers import Headers

import psycopg
import pytest
from support import need

from pg_queen import Fail
from pg_queen._saved_errors import pack_error, unpack_error

SECRET = "hunter2"
RULES = json.loads((Path(__file__).parents[4] / "test/clients/credentials.json").read_text())
HEADERS = {"Authorization": f"Bearer {SECRET}", "Cookie": f"id={SECRET}"}


def replayed(db, error):
    text = pack_error(error, 0)
    assert SECRET not in text and SECRET.encode().hex() not in text
    return unpack_error(db.execute("SELECT %s::text::jsonb", [text]).fetchone()[0])


class Declining(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(402)
        for header in ("Retry-After", "7"), ("Set-Cookie", f"id={SECRET}"), ("X-Policy", "x" * 9900):
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(b'{"code": "declined"}')

    def log_message(self, *_):
        pass


@pytest.fixture
def url(monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    with HTTPServer(("127.0.0.1", 0), Declining) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"


def with_urllib(url):
    urllib.request.urlopen(urllib.request.Request(url, headers=HEADERS))


def with_aiohttp(url):
    async def get():
        async with need("aiohttp").ClientSession(raise_for_status=True, max_field_size=20000) as session:
            await session.get(url, headers=HEADERS)

    asyncio.run(get())


def of_response(error):
    it = error.response
    return it.status_code, it.headers["retry-AFTER"], it.json()["code"], it.content, bool(it)


@pytest.mark.parametrize(
    ("get", "look"),
    [
        (with_urllib, lambda it: (it.code, it.headers.get("retry-after"), it.status, it.reason)),
        (with_aiohttp, lambda it: (it.status, it.headers["retry-after"], "Retry-After" in it.headers)),
        (lambda url: need("requests").get(url, headers=HEADERS).raise_for_status(), of_response),
        (lambda url: need("httpx").get(url, headers=HEADERS).raise_for_status(), of_response),
    ],
    ids=["urllib", "aiohttp", "requests", "httpx"],
)
def test_an_http_error_keeps_its_response_but_no_credentials(db, url, get, look):
    with pytest.raises(Exception, match="402") as raised:
        get(url)
    copy = replayed(db, raised.value)
    assert isinstance(copy, raised.type) and look(copy) == look(raised.value) and look(copy)[:2] == (402, "7")


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_a_database_error_keeps_its_constraint(db, driver):
    conn = need(driver).connect(f"password={SECRET}")
    with pytest.raises(Exception, match="positive") as raised:
        conn.cursor().execute("CREATE TEMP TABLE t (n int CONSTRAINT positive CHECK (n > 0)); INSERT INTO t VALUES (0)")
    copy = replayed(db, raised.value)
    conn.close()
    assert isinstance(copy, raised.type) and (copy.diag.sqlstate, copy.diag.constraint_name) == ("23514", "positive")
    assert driver == "psycopg2" or type(copy) is psycopg.errors.CheckViolation


Reason = enum.Enum("Reason", "SOLD_OUT OTHER")
Part = enum.Flag("Part", "CARD BANK")


class Refused(Exception):
    def __init__(self, **fields):
        vars(self).update(fields)

    @property
    def is_final(self):
        return self.check()


def test_an_error_keeps_enums_sets_getters_and_data(db):
    fields = {"parts": Part.CARD | Part.BANK, "seats": {1, (2, Reason.OTHER)}, "problems": {"password": 3, "token": ""}}
    fields |= dict.fromkeys(RULES["kept"], "text")
    copy = replayed(db, Refused(check=lambda: True, **fields))
    assert {name: getattr(copy, name) for name in fields} == fields and copy.is_final is True


def test_credentials_are_withheld_at_every_depth(db):
    secrets = dict.fromkeys(RULES["withheld"], SECRET)
    nested = {"sent": [secrets], "credentials": {"all": {SECRET}}, "raw": [(b"Cookie", SECRET.encode())], "code": "no"}
    error = Refused(**secrets, nested=nested, url=f"redis://:{SECRET}@cache")
    error.login = namedtuple("Login", "user password")("ann", SECRET)
    error.__cause__ = Refused(headers=HEADERS, response=SimpleNamespace(status=401, text=json.dumps({"jwt": SECRET})))
    copy = replayed(db, error)
    assert copy.nested["code"] == "no" and copy.nested["sent"][0].keys() == secrets.keys() and copy.password
    assert "[withheld]" in repr(vars(copy))
    for use in str, len, lambda it: it == "x", lambda it: "x" != it, lambda it: f"{it}", lambda it: it.startswith("x"):
        for value in copy.api_key, copy.url, copy.nested["sent"][0]["token"], replayed(db, copy).token:
            with pytest.raises(Fail, match="credential"):
                use(value)
    with pytest.raises(TypeError, match="Withheld"):
        ", ".join([copy.api_key])


@pytest.mark.parametrize(("text", "saved"), RULES["texts"].items())
def test_credentials_in_a_text_are_masked(db, text, saved):
    error = ValueError(text)
    error.body = text.encode()
    copy = replayed(db, error)
    assert (str(copy), copy.args, copy.body) == (saved, (saved,), saved.encode())


def test_messages_of_validation_are_kept(db):
    errors = {"password": RULES["messages"]}
    copy = replayed(db, Refused(errors=errors, others=[{"auth": it} for it in RULES["no messages"]]))
    assert copy.errors == errors and "hunter" not in repr(copy.others)


def test_a_field_that_is_too_large_is_not_searched(db, monkeypatch):
    searched = []
    monkeypatch.setattr("pg_queen._saved_errors.masked", lambda text: searched.append(text) or text)
    error = json.JSONDecodeError("no", "x" * 100_000, 0)
    error.rows, error.headers = {"all": ["x" * 100] * 1000}, Headers([("Policy", "x" * 100_000)])
    assert replayed(db, error).pos == 0 and 0 < len("".join(searched)) < 1000


def test_a_credential_that_was_an_argument_is_not_in_the_message(db):
    class Denied(Exception):
        def __init__(self, status, api_key):
            self.status, self.api_key = status, api_key

    copy = replayed(db, Denied(401, SECRET))
    assert (copy.status, copy.args[0], str(copy)) == (401, 401, "(401, '[withheld]')")
    assert replayed(db, KeyError("token")).args == ("token",)


def test_a_replay_that_uses_a_credential_makes_a_dead_letter(jobs, q, order, play):
    def charge():
        raise Refused(token=SECRET)

    @jobs.work(q.name)
    def handle(job):
        try:
            job.step("charge", charge)
        except Refused as error:
            job.wait_for_signal("go")
            job.step("void", lambda token=error.token: order.done.append(f"Bearer {token}"))

    order.place()
    play()
    order.signal("go")
    play()
    assert order.outcome == ("dead", []) and "credential" in order.job.last_error


def test_saving_an_error_reads_no_other_objects_and_no_streams(db):
    reads = []

    class Lazy:
        status, email = "paid", SECRET
        __class__ = orders = content = text = property(reads.append)

    class Streamed(Lazy):
        status_code = 502

    large = SimpleNamespace(status_code=500, text="x" * 9000, email=SECRET)
    copy = replayed(db, Refused(user=Lazy(), users=[Lazy()], response=Streamed(), other=large))
    assert (reads, vars(copy).keys(), vars(copy.other)) == ([], {"response", "other"}, {"status_code": 500})
    assert copy.response.status_code == 502


def test_an_unknown_enum_gives_way_to_its_value():
    saved = pack_error(Refused(reason=Reason.OTHER), 0).replace(f"{__name__}.Reason", "this.Reason")
    assert unpack_error(json.loads(saved)).reason == 2


def test_an_error_as_1_4_saved_it_is_replayed():
    fields = {"args": {"$queen": "tuple", "value": ["ink"]}, "sizes": {"$queen": "pairs", "value": [[1, 2]]}}
    copy = unpack_error({"message": "ink", "classes": [f"{__name__}.Refused"], "fields": fields, "others": []})
    assert (type(copy), copy.args, copy.sizes) == (Refused, ("ink",), {1: 2})
