from harness import show

SCALE = 3


class Key:
    def __init__(self, name):
        self.name = name

    def __eq__(self, other):
        return self.name == other.name

    def __hash__(self):
        return hash(self.name)

    def __setstate__(self, state):
        self.name, self.scale = state["name"], SCALE

    scale = 3


Key.KNOWN = {Key("a"): 1}
keys = {Key("b")}


def look():
    return Key.KNOWN[Key("a")], Key("b") in keys, [key.scale for key in keys]


if __name__ == "__main__":
    show(look)
