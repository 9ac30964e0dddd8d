# Carries over model.
from harness import show

model = None


def load():
    global model
    model = "loaded"


def use():
    return model


if __name__ == "__main__":
    show(use, load, (abs, 1), use)
