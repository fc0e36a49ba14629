import pytest

import pg_queen


def test_an_unknown_version_of_the_defaults_is_refused(monkeypatch):
    with pytest.raises(ValueError, match="defaults must be '1.3' or '1.4', not '1.5'"):
        pg_queen.App(defaults="1.5")
    monkeypatch.setenv("QUEEN_DEFAULTS", "latest")
    with pytest.raises(ValueError, match="QUEEN_DEFAULTS must be"):
        pg_queen.App()
    pg_queen.App(defaults="1.4")  # the code prevails
