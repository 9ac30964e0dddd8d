import xml.dom.minidom
from os import environ
from harness import show


def parse():
    environ["MARK"] = "set"
    return xml.dom.minidom.parseString("<a/>").firstChild.tagName, __import__("os").getenv("MARK")


if __name__ == "__main__":
    show(parse)
