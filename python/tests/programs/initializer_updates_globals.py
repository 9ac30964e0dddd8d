from harness import show


def init(values):
    globals().update(values)


def read():
    return width * height


width = 1
if __name__ == "__main__":
    show(read, read, initializer=init, initargs=({"width": 3, "height": 4},))
