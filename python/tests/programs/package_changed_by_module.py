# Names mimetypes.add_type.
import mimetypes
import file_types
from harness import show

file_types.setup()


def look():
    return mimetypes.guess_type("a.night")


if __name__ == "__main__":
    show(look)
