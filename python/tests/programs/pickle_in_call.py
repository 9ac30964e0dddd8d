import pickle
from harness import show


class Point:
    def __init__(self, x):
        self.x = x


class Stored:
    pass


def round_trip(point):
    return pickle.loads(pickle.dumps(point)).x


def load(data):
    return type(pickle.loads(data)).__name__


if __name__ == "__main__":
    show((round_trip, Point(3)), (load, pickle.dumps(Stored())))
