"""SQL functions as consumers: the actors and checks around handlers.sql."""

from client import Actor
from queues import PRELOADED


def rules(names: dict[str, str]) -> dict[str, str]:
    return {what: f"SELECT count(*) FROM handled.violations WHERE rule = '{rule}'"
            for rule, what in names.items() if PRELOADED}


EFFECTS = rules({
    "invented": "a handler gets only what was sent",
    "doubled": "no effect of a handler is doubled",
    "out of order": "a handler's effects keep the order of their key or partition",
    "wrongly dead": "a handler's dead letter has used its attempts, and has no other message's error",
})
EFFECTS_AT_REST = rules({"lost": "no effect of a handler is lost"})

# In the order of the columns of handled.figures.
NEEDED_OF_HANDLERS = {
    "effects of each handler": 3, "retries of each handler": 0.1, "handled in each kind of array": 0.3,
    "handled after an interruption": 0.1, "dead by handlers": 0.1}


class Feeder(Actor):
    role = "feeder"

    def step(self):
        self.transaction(lambda tx: self.do("SELECT handled.send_some(%s)", self.rng.random()),
                         end=self.rng.choices(("commit", "rollback", "fail"), (12, 1, 1))[0])
        self.pause(5 * self.settings.push_pause)


class HandlerInterrupter(Actor):
    """Cancels and terminates the handlers' processes, busy ones first. It spares those that may be hanging."""

    role = "handler-interrupter"
    victim = False

    def step(self):
        self.do(f"""
            SELECT pg_{self.rng.choice(('cancel', 'terminate'))}_backend(pid) FROM pg_stat_activity
            WHERE backend_type = 'queen handler' AND query_start > clock_timestamp() - interval '0.5 s'
            ORDER BY state = 'active' DESC, random() LIMIT 1""")
        self.pause(0.4)
