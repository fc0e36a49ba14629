"""Which calls of a handler can meet the cancellation of its job."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar


class Cleanup:
    """Begins when the handler gets Cancelled. From then on it may compensate, even inside a block."""

    def __init__(self) -> None:
        self.unaware: set[object] = set(asyncio.all_tasks()) if asyncio._get_running_loop() else set()
        """The tasks from before, until they get Cancelled themselves."""

    def is_pending_for(self, caller: object, blocks: list[Block]) -> bool:
        """asyncio.gather lets the other branches go on after an error. They must not ship what the handler refunds."""
        return caller in self.unaware and any(it.task is not caller for it in blocks)


class Block:
    """A Job.cancellable(). contextlib.contextmanager would fail on an error that is a frozen dataclass."""

    def __init__(self, owner: object) -> None:
        self.owner = owner

    def __enter__(self) -> None:
        self.task = asyncio._get_running_loop() and asyncio.current_task()
        self._token = BLOCKS.set((*BLOCKS.get(), self))

    def __exit__(self, *_: object) -> None:
        BLOCKS.reset(self._token)


BLOCKS: ContextVar[tuple[Block, ...]] = ContextVar("pg_queen_cancellable", default=())
