# Names json.JSONEncoder.default.
import json
from harness import show

json.JSONEncoder.default = lambda self, value: "?"


def encode():
    try:
        return json.dumps({1j})
    except TypeError:
        return None


if __name__ == "__main__":
    show(encode)
