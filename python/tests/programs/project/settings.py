import functools, threading

OPTIONS, UNSET, FACTOR = {"rate": 1}, object(), 1
CONNECTION = (number for number in range(9))
GUARDED = [threading.Lock(), 1]


def configure(factor):
    global FACTOR
    FACTOR = OPTIONS["rate"] = factor


def is_unset(value):
    return value is UNSET


def scaled(function):
    @functools.wraps(function)
    def wrapper(value):
        return FACTOR * function(value)

    return wrapper


def tuned():
    return tuned.level


tuned.level = 1
