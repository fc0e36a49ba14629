"""Node."""
from .features import Interface

INTERFACES: list[Interface] = []
