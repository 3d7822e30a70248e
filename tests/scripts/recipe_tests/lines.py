"""Counts the lines of the recipes: all but blank lines, comments and imports. A lone brace or `end` counts."""

import re
from pathlib import Path

from harness import ROOT, expect

MOST_LINES, MOST_COLUMNS = {"lock": 40, "worker": 60}, 120
GUIDE = ROOT / "docs" / "guides" / "recipes.md"
FOLDERS = {"Go": "go", "Java": "java", "Ruby": "ruby", "Node.js": "node", "Shell": "shell"}
# By the name of a file. All other files are shared by the recipes, except for the demo in `main`.
RECIPES = {"lock": "lock", "worker": "worker", "producer": "producer", "counter": "counter", "main": "demo"}
RECIPES |= {"with-lock": "lock", "work-queue": "worker", "put": "producer", "increment": "counter"}


def count(file: Path) -> int:
    text = file.read_text()
    for number, line in enumerate(text.splitlines(), 1):
        expect(len(line.expandtabs(4)) <= MOST_COLUMNS, f"{file}:{number} has more than {MOST_COLUMNS} columns")
    text = re.sub(r"^import \(.*?^\)|^ */\*\*.*?\*/", "", text, flags=re.DOTALL | re.MULTILINE)
    ignored = re.compile(r"$|//|#( |!|$)|(package|import|require|require_relative|source) ")
    return sum(not ignored.match(line.strip()) for line in text.splitlines())


def check() -> None:
    """The lock and the worker are short, and the guide has the right numbers, also for the shared files."""
    rows = []
    for language, folder in FOLDERS.items():
        lines = dict.fromkeys(["lock", "worker", "producer", "counter", "shared", "demo"], 0)
        for file in (ROOT / "examples" / folder).iterdir():
            lines[RECIPES.get(file.stem.lower(), "shared")] += count(file)
        for recipe, most in MOST_LINES.items():
            expect(lines[recipe] <= most, f"the {recipe} in {language} has {lines[recipe]} lines")
        del lines["demo"]
        rows.append(f"| [{language}](../../examples/{folder}) | {' | '.join(map(str, lines.values()))} |")
    table = "\n".join(rows)
    expect(table in GUIDE.read_text(), f"the table in {GUIDE.relative_to(ROOT)} should be:\n{table}")
