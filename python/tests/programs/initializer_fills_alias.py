from harness import show

table = {}
holder, lookup = {"table": table}, table


def init():
    table["key"] = 7


def read():
    return holder["table"].get("key"), lookup.get("key")


if __name__ == "__main__":
    show(read, initializer=init)
