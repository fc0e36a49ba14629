"""Makes MkDocs show the pages as GitHub does, so that one text serves both."""
import logging
import os
import re
from pathlib import Path
from typing import Any

from mkdocs.structure.files import File

TOP = Path(__file__).resolve().parents[2]
DOCS = TOP / "docs"
BORROWED = [TOP / "CHANGELOG.md", TOP / "cli/assets/favicon.svg", TOP / "tools/site/site.css"]
EXAMPLES = TOP / "examples"
# Each is shown as a page: a browser would only download the file, and a web server might run it.
PROGRAMS = {file: language for pattern, language in {
    "*.sql": "sql", "*/*.go": "go", "*/*.java": "java", "*/*.js": "javascript", "*/*.php": "php", "*/*.py": "python",
    "*/*.rb": "ruby", "*/*.sh": "sh"}.items() for file in sorted(EXAMPLES.glob(pattern))}
LINK = re.compile(r"\[([^\[\]]*)\]\((?![a-z]+:)([^)#\s]+)(#[^)\s]*)?\)")
FENCED = re.compile(r"^```(\w*)[^\n]*\n(.*?)^```$", re.M | re.S)
LEXERS = {"sql": "postgresql", "console": "psql", "php": "php-inline"}
ITEM = r"(?:[-|] |\|-|\d+\. )"

log = logging.getLogger("mkdocs.plugins.queen")  # a warning fails a build, but not the server


def path_in_site(file: Path) -> str | None:
    if file.is_relative_to(DOCS):
        return str(file.relative_to(DOCS))
    if file in PROGRAMS:
        return f"{file.relative_to(TOP)}.md"
    if file in (EXAMPLES, EXAMPLES / "README.md"):
        return "examples/README.md"
    return file.name if file in BORROWED else None


def anchor(heading: str, separator: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", separator)


def on_config(config: Any) -> None:
    """Each heading of the first page becomes a tab, and each row of its table a section."""
    config["mdx_configs"]["toc"]["slugify"] = anchor
    config["nav"] = [{"Home": "README.md"}]
    listed = {DOCS / "README.md"}
    for part in (DOCS / "README.md").read_text("utf-8").split("\n## ")[1:]:
        sections = []
        for title, links in re.findall(r"(?m)^\| (.*?) \| (\[.*)", part):
            pages = {text: (DOCS / target).resolve() for text, target, _ in LINK.findall(links)}
            sections.append({title: [{text: path_in_site(page)} for text, page in pages.items()]})
            listed.update(pages.values())
        config["nav"].append({part.partition("\n")[0]: sections})
    programs = [{str(file.relative_to(EXAMPLES)): path_in_site(file)} for file in PROGRAMS]
    config["nav"].append({"Examples": [{"Overview": "examples/README.md"}, {"Programs": programs}]})
    if unlisted := set(DOCS.rglob("*.md")) - listed:
        log.warning("docs/README.md does not list %s", ", ".join(map(str, sorted(unlisted))))


def on_files(files: Any, config: Any) -> None:
    for file in BORROWED:
        files.append(File(file.name, str(file.parent), config["site_dir"], config["use_directory_urls"]))
    for file in (EXAMPLES / "README.md", *PROGRAMS):
        page = File(str(path_in_site(file)), str(TOP), config["site_dir"], config["use_directory_urls"])
        page.abs_src_path = str(file)
        files.append(page)


def prose(text: str, file: Any) -> str:
    def relink(link: re.Match[str]) -> str:
        target = (Path(file.abs_src_path).parent / link[2]).resolve()
        if path := path_in_site(target):
            return f"[{link[1]}]({os.path.relpath(path, os.path.dirname(file.src_path) or '.')}{link[3] or ''})"
        if not target.exists():
            log.warning("%s links to %s, which does not exist", file.src_path, link[2])
        path = os.path.relpath(target, TOP)
        return f"`{path}`" if link[1].strip("`") == path else f"{link[1]} (`{path}` in the sources)"

    text = re.sub(r"(?m)^<!-- .* -->$", "", text)  # the steps of the tests
    text = re.sub(rf"(?m)^(?!{ITEM})(\S.*\n)(?={ITEM})", r"\1\n", text)  # GitHub needs no blank line before a list
    text = re.sub(r"`[^`\n]*`", lambda code: code[0].replace("\\|", "|"), text)  # only GitHub's tables need the escape
    return LINK.sub(relink, text)


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    if language := PROGRAMS.get(Path(page.file.abs_src_path)):
        page.meta["search"] = {"exclude": True}
        return f"# {page.title}\n\n````{language}\n{markdown}````\n"
    if page.file.src_path.startswith("guide"):
        # The search ranks tags highest, so that it finds the guide before the reference.
        titles = [page.title, *re.findall(r"(?m)^# (.*)", markdown)[:1]]
        page.meta["tags"] = sorted(set(re.findall(r"\w{3,}", " ".join(titles).lower())))
    elif page.is_homepage:
        page.meta["hide"] = ["navigation"]
    first, *rest = FENCED.split(markdown)
    return prose(first, page.file) + "".join(
        f"\n```{LEXERS.get(language, language)}\n{code}```\n{prose(after, page.file)}"
        for language, code, after in zip(rest[::3], rest[1::3], rest[2::3]))
