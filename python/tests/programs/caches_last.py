# Carries over loads or memo or tick or predict.__defaults__.
import functools
from harness import show

loads, memo = [], {}


@functools.lru_cache
def model():
    loads.append(1)
    return len(loads)


def remembering(function):
    seen = []

    @functools.wraps(function)
    def wrapper():
        seen.append(function())
        return len(seen)

    return wrapper


@remembering
def tick():
    return None


def predict(key, history=[]):
    history.append(key)
    return model(), memo.setdefault("first", key), len(history)


if __name__ == "__main__":
    show((predict, "a"), model, tick, (predict, "b"), tick, (abs, -1), (predict, "c"))
