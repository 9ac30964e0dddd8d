"""Extracts the title, headings, links and words of each web page in a zip. Writes JSON Lines."""
import json
import os
import posixpath
import re
import zipfile
from html.parser import HTMLParser

HEADINGS = {"h1", "h2", "h3"}
UNSEEN = {"script", "style", "head", "template"}


class Page(HTMLParser):
    def __init__(self, text):
        super().__init__()
        self.title, self.headings, self.links, self.words = "", [], set(), 0
        self.open = []
        self.feed(text)
        self.close()

    def handle_starttag(self, tag, attributes):
        if tag in HEADINGS or tag in UNSEEN or tag == "title":
            self.open.append(tag)
        if tag in HEADINGS:
            self.headings.append("")
        if tag == "a" and (link := dict(attributes).get("href")):
            self.links.add(link.split("#")[0])

    def handle_endtag(self, tag):
        if tag in self.open:
            while self.open.pop() != tag:
                pass

    def handle_data(self, text):
        if "title" in self.open:
            self.title += text
        elif not UNSEEN.intersection(self.open):
            self.words += len(text.split())
            if self.open:
                self.headings[-1] += text


def clean(text):
    return re.sub(r"\s+", " ", text).strip(" ¶")


with zipfile.ZipFile(os.path.join(os.environ["TASK_DIR"], "data.bin")) as batch, \
        open(os.path.join(os.environ["TASK_RESULTS_DIR"], "pages.jsonl"), "w", encoding="utf-8") as file:
    for name in sorted(batch.namelist()):
        page = Page(batch.read(name).decode("utf-8", "replace"))
        links = {link if ":" in link else posixpath.normpath(posixpath.join(posixpath.dirname(name), link)) for link in page.links if link}
        record = {
            "page": name,
            "title": clean(page.title),
            "headings": [clean(heading) for heading in page.headings],
            "links": sorted(links),
            "words": page.words,
        }
        file.write(json.dumps(record, ensure_ascii=False) + "\n")
    print(len(batch.namelist()), "pages")
