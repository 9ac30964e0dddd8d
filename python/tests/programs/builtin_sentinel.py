from harness import show

MISSING = sentinel("MISSING")


def look(value=MISSING):
    return value is MISSING, MISSING


if __name__ == "__main__":
    show(look, (look, MISSING), (look, 1))
