"""MkDocs hook that gives the site the layout of the repository, so that relative links work in both.

The site has every Markdown file in git, and a page for each source file or directory that one of them links to.
MkDocs then validates all these links. The requirements are pinned by
`uv pip compile --generate-hashes --python-version 3.11 --no-header --no-annotate` from `mkdocs` and `mkdocs-material`.
"""

import json
import posixpath
import re
import subprocess
from collections import Counter
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
# The path of a relative link.
LINK = re.compile(r"(?<=\]\()[^)#:\s]+(?=[)#])")
IMAGES = (".png", ".svg")
# The theme loads a polyfill from unpkg.com unless one has "iframe-worker" in its name.
POLYFILL = "assets/iframe-worker.js"

anchors_of_page: Counter[str] = Counter()


def github_anchor(heading: str, separator: str) -> str:
    anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)
    earlier = anchors_of_page[anchor]
    anchors_of_page[anchor] += 1
    return f"{anchor}-{earlier}" if earlier else anchor


def link_target(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def page_for(path: str) -> str:
    """The page that shows a path of the repository. A missing path stays as it is, and fails the validation."""
    if (ROOT / path).is_dir():
        return f"{path}/README.md"
    is_source = (ROOT / path).is_file() and not path.endswith((".md", *IMAGES))
    return f"{path}.md" if is_source else path


def source_page(path: str) -> str:
    source = ROOT / path
    if source.is_dir():
        body = "\n".join(f"- `{entry}`" for entry in repository_files(path))
    else:
        body = f"````{source.suffix.lstrip('.')}\n{source.read_text(encoding='utf-8')}\n````"
    return f"---\nsearch: {{ exclude: true }}\n---\n# `{path}`\n\n{body}\n"


def repository_files(*patterns: str) -> list[str]:
    """Includes files that are not committed yet."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--", *patterns]
    paths = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    return sorted(path for path in set(paths) if (ROOT / path).exists())


def on_config(config: MkDocsConfig) -> None:
    config.mdx_configs["toc"]["slugify"] = github_anchor


def on_files(files: Files, config: MkDocsConfig) -> Files:
    site = Files(file for file in files if file.src_dir != config.docs_dir)
    pages = repository_files("*.md")
    for path in [*pages, *repository_files("docs/images"), *config.extra_css]:
        site.append(File(path, str(ROOT), config.site_dir, config.use_directory_urls))
    links = ((page, link) for page in pages for link in LINK.findall((ROOT / page).read_text(encoding="utf-8")))
    for path in sorted({link_target(page, link) for page, link in links}):
        page = page_for(path)
        if page != path and page not in pages:
            site.append(File.generated(config, page, content=source_page(path), inclusion=InclusionLevel.NOT_IN_NAV))
    return site


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    anchors_of_page.clear()
    if page.file.generated_by:
        return markdown
    # Search ranks the guides above the reference and the pages for contributors.
    if page.file.src_uri.startswith(("docs/reference/", "docs/adr/", "docs/internals/", "tests/", "CHANGELOG.md")):
        page.meta["search"] = {"boost": 0.3}

    def link_on_site(link: re.Match[str]) -> str:
        path = link_target(page.file.src_uri, link[0])
        return link[0].rstrip("/") + page_for(path).removeprefix(path)

    return LINK.sub(link_on_site, markdown)


def on_post_build(config: MkDocsConfig) -> None:
    """Lets the search run without a server: browsers start no worker from a file: URL, but do from a blob."""
    site = Path(config.site_dir)
    [worker] = site.glob("assets/javascripts/workers/search.*.min.js")
    source = json.dumps(worker.read_text(encoding="utf-8"))
    script = f"Worker = Worker.bind(null, URL.createObjectURL(new Blob([{source}])), {{}});"
    (site / POLYFILL).write_text(f'if (location.protocol === "file:") {script}\n', encoding="utf-8")
