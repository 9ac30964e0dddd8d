import os
from harness import show


def look(text):
    backwards = lambda: text[::-1]
    return text[1:3], backwards(), os.path.basename(backwards.__code__.co_filename)


if __name__ == "__main__":
    show((look, "night"))
