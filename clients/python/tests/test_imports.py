from __future__ import annotations

import ast
import inspect
from graphlib import TopologicalSorter
from pathlib import Path
from types import ModuleType

import pytest

import _majorityd_shared
import majorityd


@pytest.mark.parametrize("package", [majorityd, _majorityd_shared])
def test_modules_do_not_import_each_other(package: ModuleType) -> None:
    """Imports inside functions and for type checkers count, too."""
    folder = Path(inspect.getfile(package)).parent
    modules = {
        ".".join(file.relative_to(folder.parent).with_suffix("").parts).removesuffix(".__init__"): file
        for file in folder.rglob("*.py")
    }
    order: TopologicalSorter[str] = TopologicalSorter()
    for name, file in modules.items():
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.Import):
                order.add(name, *(alias.name for alias in node.names))
            elif isinstance(node, ast.ImportFrom):
                assert node.module and not node.level, f"{name} has a relative import, which this test can't follow"
                # What is imported may be a module itself.
                paths = [f"{node.module}.{alias.name}" for alias in node.names]
                order.add(name, *(path if path in modules else node.module for path in paths))
    # Raises a CycleError that names the modules.
    order.prepare()
