import sys
lazy import colorsys
lazy import not_installed
lazy import xml.dom.minidom
lazy import xml.sax.saxutils
lazy from fractions import Fraction as Ratio
from harness import show


def look():
    was_imported = "colorsys" in sys.modules
    try:
        return not_installed.version
    except ImportError:
        markup = xml.dom.minidom.parseString("<a/>").toxml(), xml.sax.saxutils.escape("<")
        return was_imported, colorsys.rgb_to_hsv(1, 0, 0), Ratio(1, 2), markup


if __name__ == "__main__":
    show(look)
