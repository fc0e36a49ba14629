"""run.py Worker|Beat OPTIONS: like the command celery, which takes twice as long to load. The guide tests that."""

import gc
import json
import sys

if __name__ == "__main__":
    gc.disable()
    options = json.loads(sys.argv[2])
    from celery import maybe_patch_concurrency

    maybe_patch_concurrency(["--pool", options.get("pool_cls", "solo")])
    from shop import app

    app.set_default()
    app.set_current()
    service = getattr(app, sys.argv[1])(**options)
    gc.freeze()
    gc.enable()
    if sys.argv[1] == "Beat":
        service.run()
    else:
        service.start()
        # After the command shutdown, Celery 5.2 has a sentence here.
        sys.exit(service.exitcode if isinstance(service.exitcode, int) else 0)
