class OutOfStock(Exception):
    pass


def insist(outcome):
    if outcome == "out of stock":
        raise OutOfStock("no blue ones")
    if outcome == "error":
        raise RuntimeError("a passing error")
