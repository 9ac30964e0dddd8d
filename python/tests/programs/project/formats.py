import functools


@functools.singledispatch
def text(value):
    return str(value)
