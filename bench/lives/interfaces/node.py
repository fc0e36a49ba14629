"""Node, with node-postgres. The loop by hand prepares all of queen's statements."""
import os

from ..applications import PROGRAMS
from ..servers import NODE_PACKAGE
from .features import FEATURES, Interface

INTERFACES = [
    Interface("Node", [feature.key for feature in FEATURES],
              lambda: [os.environ["NODE"], str(PROGRAMS / "node_features.js")],
              lambda: {"QUEEN_PACKAGE": NODE_PACKAGE}),
]
