"""Reads the settings of a kombu connection, which Celery fills from its broker_* settings."""

from __future__ import annotations

import os
import ssl
from collections.abc import Mapping
from typing import Any

from kombu.utils.imports import symbol_by_name

from .._codec import Codec, check_codec, default_codec
from .._defaults import check_defaults
from . import _ignored, _url
from ._connections import DEFAULT_IDLE_TIMEOUT, DEFAULT_SIZE

_CELERY_TIMEOUT = 4
_TLS_MODES = ("require", "verify-ca", "verify-full")
# By py-amqp's names. Those of Redis begin with "ssl_".
_TLS_KEYWORDS = {"ca_certs": "sslrootcert", "certfile": "sslcert", "keyfile": "sslkey", "password": "sslpassword"}


class _CodecName(str):
    """Stands for the codec among the transport options, which "inspect stats" serializes and shows."""

    codec: Codec

    def __repr__(self) -> str:
        return f"<codec {self} at {id(self.codec):#x}>"  # kombu tells its pools apart by this

    def __reduce__(self) -> tuple[Any, ...]:
        return str, (repr(self),)


class Settings:
    def __init__(self, client: Any) -> None:
        options = client.transport_options
        check_defaults(options.get("defaults"))
        if removed := options.keys() & {"bury_throws", "reset_retries"}:  # other unknown options only get a warning
            raise ValueError(f'the transport option "{min(removed)}" no longer exists: remove it')
        priorities = options.get("priorities", "amqp")
        if priorities not in ("amqp", "redis"):
            raise ValueError('the transport option "priorities" must be "amqp" (9 is highest) or "redis" (0 is)')
        self.lowest_first: bool = priorities == "redis"
        self.joins_atomic = _flag(options, "join_atomic", True)
        self.idle_timeout = _idle_timeout(options.get("idle_timeout", DEFAULT_IDLE_TIMEOUT))
        self.pool_size = _pool_size(options.get("max_connections") or DEFAULT_SIZE)
        self._codec, self._has_codec_option = _take_codec(client), "codec" in options
        self.ignored = list(_ignored.of_connection(client))
        self.conninfo, self.keywords = _url.conninfo_of(client)
        if client.connect_timeout not in (None, _CELERY_TIMEOUT) and not self._given("connect_timeout"):
            self.keywords["connect_timeout"] = max(round(float(client.connect_timeout)), 1)
        if client.ssl:
            self._use_tls(client.ssl)
        _ignored.refuse_harmful(self.ignored)

    @property
    def codec(self) -> Codec | None:
        return self._codec if self._has_codec_option else default_codec()

    def _given(self, keyword: str) -> str | None:
        return _url.parameter(self.conninfo, keyword) or os.environ.get(f"PG{keyword.upper()}")

    def _use_tls(self, setting: object) -> None:
        if not isinstance(setting, Mapping | int):
            raise ValueError(f"broker_use_ssl must be True, False or a dict, not of type {type(setting).__name__}")
        given = setting if isinstance(setting, Mapping) else {}
        options = {name.removeprefix("ssl_"): value for name, value in given.items() if value is not None}
        mode = _tls_mode(options)
        if of_url := _url.parameter(self.conninfo, "sslmode"):
            least = _TLS_MODES.index(mode)
            if of_url not in _TLS_MODES[least:]:
                raise ValueError(f"broker_use_ssl means sslmode={mode}, but the URL has sslmode={of_url}: remove one")
            if setting is not True:
                self.ignored.append(("broker_use_ssl", "the URL's sslmode prevails. Name any certificates there, too"))
            return
        if (inherited := os.environ.get("PGSSLMODE", "")) in _TLS_MODES:
            mode = max(mode, inherited, key=_TLS_MODES.index)
        self.keywords["sslmode"] = mode
        has_root = self._given("sslrootcert") or os.path.exists(os.path.expanduser("~/.postgresql/root.crt"))
        if mode != "require" and not has_root and (system := ssl.get_default_verify_paths().cafile):
            self.keywords["sslrootcert"] = system
        for name, value in options.items():
            if name in _TLS_KEYWORDS:
                # libpq would do without a certificate that it cannot find.
                if name != "password" and not os.path.isfile(value):
                    raise ValueError(f"the file {str(value)!r}, which broker_use_ssl names as {name}, does not exist")
                self.keywords[_TLS_KEYWORDS[name]] = os.fsdecode(value)
            elif name not in ("cert_reqs", "check_hostname"):
                self.ignored.append((f"{name!r} in broker_use_ssl", "use libpq's TLS parameters in the broker's URL"))


def _tls_mode(options: Mapping[str, Any]) -> str:
    wanted = options.get("cert_reqs", ssl.CERT_REQUIRED if options else ssl.CERT_NONE)
    if wanted in (ssl.CERT_NONE, "none", "CERT_NONE"):
        return "require"
    return "verify-full" if options.get("check_hostname", True) else "verify-ca"


def _flag(options: Mapping[str, Any], name: str, default: bool) -> bool:
    if not isinstance(value := options.get(name, default), bool):
        raise ValueError(f'the transport option "{name}" must be True or False')
    return value


def _pool_size(value: Any) -> int:
    if not str(value).isdecimal() or int(value) < 1:
        raise ValueError(f'the transport option "max_connections" must be a positive integer, not {value!r}')
    return int(value)


def _idle_timeout(value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= 0:
        raise ValueError(f'the transport option "idle_timeout" must be a number of seconds, not {value!r}')
    return value


def _take_codec(client: Any) -> Codec | None:
    options = client.transport_options
    for name, value in options.items():
        # A warning would leave the arguments readable.
        if name != "codec" and ("codec" in str(name).lower() or all(hasattr(value, it) for it in ("name", "decode"))):
            raise ValueError(f'the transport option for a codec is named "codec", not {name!r}')
    given = options.get("codec")
    if isinstance(given, _CodecName):
        return given.codec
    if isinstance(given, str) and "." not in given and ":" not in given:  # it may be a key, so it is not shown
        raise ValueError('the transport option "codec" must be a codec or its import path, such as "app.keys.codec"')
    codec = check_codec(symbol_by_name(given))
    if codec is not None:
        shown = _CodecName(codec.name)
        shown.codec = codec
        client.transport_options = {**options, "codec": shown}
    return codec
