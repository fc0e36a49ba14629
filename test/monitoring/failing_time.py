#!/usr/bin/python3 -B
"""failing_time.py SECONDS: the rows of bench/failing_type.sh, after so many seconds of healthy traffic."""
import contextlib
import sys
import time

from failing_type import Shop


def seconds_until(shop: Shop, is_broken: bool) -> list[dict[str, float]]:
    """For the overview and for the alerts: when each application's change has shown."""
    shown: list[dict[str, float]] = [{}, {}]

    def have_all_shown() -> bool:
        for times, failing in zip(shown, (shop.in_overview(), shop.in_alerts())):
            for name in failing if is_broken else shop.apps.keys() - failing:
                times.setdefault(name, time.monotonic() - start)
        return all(times.keys() == shop.apps.keys() for times in shown)

    shop.set_broken(is_broken)
    start = time.monotonic()
    assert shop.trade_until(have_all_shown), shown
    return shown


with contextlib.ExitStack() as stack:
    shop = Shop(stack, scrape_interval="15s")
    warm_at = time.monotonic() + float(sys.argv[1])
    assert shop.trade_until(lambda: time.monotonic() >= warm_at and shop.is_warm())
    columns = seconds_until(shop, True) + seconds_until(shop, False)
    for name in shop.apps:
        print("|", name, *(f"| {times[name]:.0f}" for times in columns), "|")
