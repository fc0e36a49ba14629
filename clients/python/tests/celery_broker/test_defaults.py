import pytest
from shop import make_app, sql
from workers import Worker, dead_letter, job_of, jobs, runs, unique, until


def test_an_error_in_throws_that_has_used_up_its_retries_makes_a_dead_letter(app, prefork):
    for name in ("invoice", "invoice_by_hand"):
        assert "is down" in dead_letter(prefork.queue, app.send_task(name, queue=prefork.queue))["last_error"]
    assert prefork.log().count('"defaults" to "1.4"') == 1
    never_retried = app.send_task("invoice_directly", queue=prefork.queue)
    until(lambda: not job_of(prefork.queue, never_retried))


@pytest.mark.any_celery
@pytest.mark.parametrize("buries", [True, False])
def test_bury_throws_decides_for_all_errors_in_throws(app, queue, buries):
    app.send_task("invoice", queue=queue)
    app.send_task("charge", [1], queue=queue)
    with Worker(queue, settings={"broker_transport_options": {"bury_throws": buries}}):
        until(lambda: all(job["state"] == "dead" for job in jobs(queue)))
    assert len(jobs(queue)) == 2 * buries


@pytest.mark.any_celery
def test_the_defaults_of_1_4_give_a_dead_letter_its_retries_back(app, queue):
    with Worker(queue, settings={"broker_transport_options": {"defaults": "1.4"}}) as worker:
        result = app.send_task("autoretry", [token := unique()], queue=queue)
        sql("SELECT queen.run_job(%s, %s)", queue, dead_letter(queue, result)["message_id"])
        dead_letter(queue, result)
        assert len(runs(token)) == 6 and "defaults" not in worker.log()


def test_an_unknown_version_of_the_defaults_is_refused():
    with make_app(broker_transport_options={"defaults": "1.5"}) as app, pytest.raises(ValueError, match="not '1.5'"):
        app.send_task("add", [1, 2])


def test_transport_options_have_the_defaults_of_the_releases(app):
    settings = app.connection_for_write().transport.settings
    assert (settings.joins_atomic, settings.pool_size, settings.lowest_first) == (True, 10, False)
    assert not settings.resets_retries
