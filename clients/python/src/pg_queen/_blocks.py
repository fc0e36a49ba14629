"""Open with-blocks, for code that is written once for threads and for asyncio."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class Blocks:
    """Like AsyncExitStack, but much cheaper, and no block can swallow an error, such as that of a commit."""

    def __init__(self) -> None:
        self._exits: list[tuple[Callable[..., Any], bool]] = []

    def enter(self, block: Any) -> Any:
        value = block.__enter__()
        self._exits.append((block.__exit__, False))
        return value

    async def enter_async(self, block: Any) -> Any:
        value = await block.__aenter__()
        self._exits.append((block.__aexit__, True))
        return value

    def on_exit(self, function: Callable[[BaseException | None], Any], is_async: bool = False, depth: int = -1) -> None:
        """The function gets the error, if there is one. With depth, it runs when only so many blocks are left."""
        self._exits.insert(len(self) if depth < 0 else depth, (lambda _, error, __: function(error), is_async))

    def __len__(self) -> int:
        return len(self._exits)

    async def __aenter__(self) -> Blocks:
        return self

    async def __aexit__(self, *exception: Any) -> None:
        while self._exits:
            leave, is_async = self._exits.pop()
            try:
                left = leave(*exception)
                if is_async:
                    await left
            except BaseException as error:
                await self.__aexit__(type(error), error, error.__traceback__)
                raise
