"""Handlers of batches for `pg-queen work`; as a program, the producer."""
import pg_queen
from common import APPLICATION, QUEUES, decode, tenant
from python_threads import add_rules, handle, produce

app = pg_queen.App(**APPLICATION)
outcomes = {}   # a log's batch that fails is tried again singly, to find the cause, within the same attempt


def outcome(job, is_first):
    if not is_first:    # a batch is one call, with one context
        tenant.set(None)
    try:
        handle(job)
    except Exception as error:
        return error


def handle_jobs(jobs):
    return [None if job.cancelled.is_set() else outcome(job, job is jobs[0]) for job in jobs]


@app.consume_batch("events", group="billing", batch_size=10, decode=decode)
def handle_messages(messages):
    for n, message in enumerate(messages):
        error = outcomes.pop(message.id) if message.id in outcomes else outcome(message, n == 0)
        if error and len(messages) > 1 and not isinstance(error, (pg_queen.Retry, pg_queen.Postpone)):
            outcomes.update({done.id: None for done in messages[:n]} | {message.id: error})
        if error:
            raise error


for queue in QUEUES:
    app.work_batch(queue, batch_size=10, decode=decode)(handle_jobs)
add_rules(app)

if __name__ == "__main__":
    produce()
