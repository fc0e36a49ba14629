"""Turns kombu's connection settings into libpq's."""

from __future__ import annotations

import re
from typing import Any
from urllib.parse import parse_qsl, quote, unquote

# A host's port is followed by a delimiter, and is not the start of a password.
_IN_AUTHORITY = re.compile(r"^(\w+://[^:/?\[]*):(?!\d+[/,?])([^@]*(?:@[^@/?]*)*)@")
_IN_QUERY = re.compile(r"(?<=[?&])password=([^&]*)&?")


def split_password(url: str) -> tuple[str, str | None]:
    """Returns the URL without its password, and the password."""
    password = None
    if found := _IN_AUTHORITY.match(url):
        url, password = f"{found[1]}@{url[found.end() :]}", unquote(found[2])
    if found := _IN_QUERY.search(url):
        url, password = _IN_QUERY.sub("", url).rstrip("?&"), unquote(found[1])
    return url, password


def parameter(url: str, name: str) -> str | None:
    """Of several, the last one counts."""
    return dict(parse_qsl(url.partition("?")[2])).get(name)


def conninfo_of(client: Any) -> tuple[str, dict[str, Any]]:
    """Returns the connection string and the keywords that override it. What neither names comes from PG* variables."""
    scheme, is_url, rest = (client.hostname or "").partition("://")
    keywords = {
        "host": None if is_url else scheme,
        "port": client.port,
        "user": client.userid,
        "password": client.password,
        "dbname": None if client.virtual_host == "/" else client.virtual_host,
    }
    return f"postgresql://{rest}", {name: value for name, value in keywords.items() if value}


def url_of(client: Any, include_password: bool, mask: str) -> str:
    url = client.hostname or ""
    if "://" not in url:
        user = f"{quote(client.userid, safe='')}@" if client.userid else ""
        port = f":{client.port}" if client.port else ""
        url = f"queen://{user}{quote(url, safe='')}{port}/{client.virtual_host.lstrip('/')}"
    if not include_password:
        url = re.sub(r"(?<=[?&]sslpassword=)[^&]*", mask, url)
    if not client.password:
        return url
    password = quote(client.password, safe="") if include_password else mask
    if found := re.match(r"\w+://[^/?]*(?=@)", url):
        return f"{found[0]}:{password}{url[found.end() :]}"
    return f"{url}{'&' if '?' in url else '?'}password={password}"
