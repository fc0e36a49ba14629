"""Finds the credentials in a step's error, which anyone who lists steps could read. All libraries use these rules."""

from __future__ import annotations

import re
from typing import Any, NoReturn

from ._verdicts import Fail

MASK = "[withheld]"

_NAME = (
    r"(?:(?:passw|passphrase|secret|credential|cookie)[\w-]{0,30}|auth(?:orization)?(?:[_-]?header)?|token|jwt|pwd|dsn"
    r"|conn(?:ection)?_?string|(?:api|access|private|signing|encryption)[_-]?key)"
)
_IN_TEXT = (
    r"(://[^\s/:@]*:)[^\s/\"']+(@)",
    r"(https?://)[^\s/\"'?#]+(@)",
    *(rf"({_NAME}[\"']?\s?(?:=>|[:=])\s?b?{quote})(?:[^{quote}\\]|\\.)+()" for quote in "\"'"),
    r"(authorization[\"']?[:=]\W{0,3}(?:bearer|basic) )[\w.~+/=-]+()",
    rf"((?:{_NAME}|[?&](?:key|sig)|signature)=)[^\s&\"'\\>]+()",
)
_NO_SENTENCE = re.compile(r"^[^ ]*$|^(?:bearer|basic) |[=\n]|[a-z]\d|[a-z]{24}", re.I)


def is_credential(name: object) -> bool:
    text = name.decode("latin-1") if type(name) is bytes else name
    return issubclass(type(text), str) and bool(re.search(f"{_NAME}$", str(text), re.I))


def are_messages(items: list[Any]) -> bool:
    """Validation lists sentences under a field's name. Headers, cookies and keys have spaces too, but are none."""
    return all(issubclass(type(it), str) and not _NO_SENTENCE.search(it) for it in items)


def masked(text: str) -> str:
    for pattern in _IN_TEXT:
        text = re.sub(pattern, rf"\1{MASK}\2", text, flags=re.I)
    return text


def is_url_with_credential(text: str) -> bool:
    return bool(re.fullmatch(r"[\w+:]+://\S+", text)) and masked(text) != text


class Withheld:
    """Stands for a credential in a replay. It is true, as the text was, and any other use raises."""

    def _refuse(self, *_: Any) -> NoReturn:
        raise Fail("a replay has used a credential in a step's error, which is not saved: read it inside the step")

    __str__ = __format__ = __eq__ = __len__ = __getitem__ = __contains__ = __add__ = __radd__ = _refuse
    __hash__ = object.__hash__

    def __getattr__(self, name: str) -> Any:
        return self._refuse if hasattr(str, name) or hasattr(bytes, name) else object.__getattribute__(self, name)

    def __bool__(self) -> bool:
        return True

    def __repr__(self) -> str:
        return MASK
