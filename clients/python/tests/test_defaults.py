import pytest

import pg_queen


def test_only_one_value_of_defaults_is_accepted(monkeypatch):
    with pytest.raises(ValueError, match="defaults cannot be '1.3': the option is no longer needed"):
        pg_queen.App(defaults="1.3")
    monkeypatch.setenv("QUEEN_DEFAULTS", "1.4")
    pg_queen.App()
    monkeypatch.setenv("QUEEN_DEFAULTS", "latest")
    with pytest.raises(ValueError, match="QUEEN_DEFAULTS cannot be 'latest'"):
        pg_queen.App()
    pg_queen.App(defaults="1.4")  # the code prevails


def test_a_removed_option_is_refused(jobs):
    with pytest.raises(TypeError, match="strict_steps"):
        pg_queen.App(strict_steps=False)
    with pytest.raises(TypeError, match="wake_on"):
        jobs.work("orders", wake_on="step")
