"""One job in a hundred needs a second attempt."""
import pg_queen

app = pg_queen.App()


@app.work("healthy")
def handle(job: pg_queen.Job[int]) -> None:
    if job.message % 100 == 0 and job.attempt == 1:
        raise TimeoutError("the bank is slow")
