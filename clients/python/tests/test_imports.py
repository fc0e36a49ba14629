import ast
from graphlib import TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pg_queen

SOURCE = Path(pg_queen.__file__).parent.parent


def name_of(path):
    return ".".join(path.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__")


def imports_of(path, modules):
    """Includes those inside functions, and those that are only for types."""
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = resolve_name("." * node.level + (node.module or ""), name_of(path.parent))
            yield from (f"{base}.{it.name}" if f"{base}.{it.name}" in modules else base for it in node.names)


def test_the_package_has_no_import_cycles():
    modules = {name_of(path): path for path in SOURCE.glob("pg_queen/**/*.py")}
    graph = {name: set(imports_of(path, modules)) for name, path in modules.items()}
    assert "pg_queen._worker.protocol" in graph["pg_queen._worker.loop"]
    TopologicalSorter(graph).prepare()
