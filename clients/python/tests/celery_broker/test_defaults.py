import pytest
from shop import make_app
from workers import dead_letter, job_of, until


def test_an_error_in_throws_that_has_used_up_its_retries_makes_a_dead_letter(app, prefork):
    for name in ("invoice", "invoice_by_hand"):
        assert "is down" in dead_letter(prefork.queue, app.send_task(name, queue=prefork.queue))["last_error"]
    never_retried = app.send_task("invoice_directly", queue=prefork.queue)
    until(lambda: not job_of(prefork.queue, never_retried))


def test_only_one_value_of_defaults_is_accepted(queue, caplog):
    with make_app(broker_transport_options={"defaults": "1.4"}) as app:
        assert job_of(queue, app.send_task("add", [1, 2], queue=queue)) and not caplog.messages
    with make_app(broker_transport_options={"defaults": "1.3"}) as app, pytest.raises(ValueError, match="be '1.3'"):
        app.send_task("add", [1, 2])


@pytest.mark.parametrize("option", ["bury_throws", "reset_retries"])
def test_a_removed_option_is_refused(option):
    with make_app(broker_transport_options={option: False}) as app, pytest.raises(ValueError, match=option):
        app.send_task("add", [1, 2])


def test_transport_options_have_the_defaults_of_the_releases(app):
    settings = app.connection_for_write().transport.settings
    assert (settings.joins_atomic, settings.pool_size, settings.lowest_first) == (True, 10, False)
