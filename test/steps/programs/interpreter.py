"""Runs a generated handler with threads, with asyncio or in Django. Only with asyncio does an await suspend."""
import asyncio
import json
from types import SimpleNamespace

import pg_queen

HOUR, DAY = 3600, 86400


class Declined(Exception):
    """Like an HTTP client's error. No library can save a function."""

    def __init__(self, status):
        super().__init__("declined")
        self.response = SimpleNamespace(status_code=status)
        self.ask_status = lambda: status


def finish(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value


class Interpreter:
    """A subclass has query and step. A statement returns True if the handler is to return."""

    def __init__(self, job, order):
        self.job, self.order = job, order
        self.seen, self.ran = [], []

    async def call(self, method, *arguments, **options):
        return getattr(self.job, method)(*arguments, **options)

    async def outer_step(self, name, work, **options):
        return self.job.step(name, lambda: finish(work()), **options)

    def new_child(self):
        return pg_queen.NewJob(self.order, queue="pieces")

    async def gather(self, function, names):
        return [await function(name) for name in names]

    async def handle(self):
        self.world = json.loads(await self.query("world_of", self.order))
        try:
            await self.run(self.world["handler"])
        finally:
            await self.query("report_run", self.order,
                             json.dumps({"turn": self.world["turn"], "seen": self.seen, "ran": self.ran}))

    async def run(self, statements):
        for statement in statements:
            if await getattr(self, "op_" + statement["op"].replace(" ", "_"))(SimpleNamespace(**statement)):
                return True

    def see(self, *what):
        self.seen.append(what)
        if len(self.seen) == self.world["stop"]:
            raise pg_queen.Postpone(HOUR)

    async def work(self, name, is_atomic, *session):
        answer, *_ = self.world["answers"].get(name, [])[self.ran.count(name):] or [{"value": "unexpected"}]
        self.ran.append(name)
        if answer.get("cancels"):
            await self.query("cancel_generated", str(self.job.id))
        if is_atomic or "value" in answer:
            await self.query("book", self.order, name, session=session)
        match answer.get("error"):
            case None:
                return answer["value"]
            case "outage":
                raise ConnectionError("an outage")
            case "postponement":
                raise pg_queen.Postpone(HOUR)
            case status:
                raise Declined(status)

    async def op_step(self, it):
        for _ in range(it.tries):
            try:
                value = await self.step(it.name, it.atomic, **({"max_attempts": it.attempts} if it.attempts else {}))
                return self.see(it.name, value)
            except Declined as error:
                if not it.branches:
                    raise
                ask = getattr(error, "ask_status", None)
                status = (callable(ask) and ask()) if it.hidden else error.response.status_code
            except pg_queen.Cancelled:
                if not it.catches_cancelled:
                    raise
                status = None
        way = "402" if status == 402 else "other"
        self.see(it.name, "failed", way)
        return await self.run(it.branches[way])

    async def do_or_replace(self, name):
        try:
            return name, await self.step(name, False)
        except Declined:
            return f"instead of {name}", await self.step(f"instead of {name}", False)

    async def op_side_by_side(self, it):
        self.see(*await self.gather(self.do_or_replace, it.names))

    async def op_nested(self, it):
        async def work():
            return [await self.do_or_replace(name) for name in it.names], await self.work(it.name, False)

        self.see(it.name, await self.outer_step(it.name, work))

    async def op_sleep(self, it):
        await self.call("sleep", it.name, DAY)
        self.see(it.name)

    async def op_signal(self, it):
        self.see(it.name, await self.call("wait_for_signal", it.name, timeout=DAY))

    async def op_children(self, it):
        jobs = [self.new_child() for _ in range(it.count)]
        ended = await self.call("children", it.name, jobs, on_failure=it.on_failure, timeout=DAY)
        self.see(it.name, [(child.state, child.result) for child in ended])

    async def op_gate(self, it):
        has_passed = not self.world["deployed"] or await self.call("had_passed", it.name)
        self.seen.append((it.name, has_passed))
        return await self.run(it.old if has_passed else it.new)

    async def op_cancellable(self, it):
        with self.job.cancellable():
            return await self.run(it.body)

    async def op_try(self, it):
        try:
            return await self.run(it.body)
        except pg_queen.Cancelled:
            self.see(it.name, "cancelled")
            return await self.run(it.cleanup)

    async def op_return(self, it):
        return True


class AsyncInterpreter(Interpreter):
    async def call(self, method, *arguments, **options):
        return await getattr(self.job, f"{method}_async")(*arguments, **options)

    async def outer_step(self, name, work):
        return await self.job.step_async(name, work)

    async def gather(self, function, names):
        results = await asyncio.gather(*map(function, names), return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException):
                raise result
        return results
