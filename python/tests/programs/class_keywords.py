import plugins
from harness import show


class A(plugins.Base, key="a"):
    pass


class B(metaclass=plugins.Meta, tag="b"):
    pass


class Local:
    children = []

    def __init_subclass__(cls, *, rank):
        cls.children.append((rank, cls))


class C(Local, rank=3):
    pass


def look():
    return plugins.REGISTRY, plugins.CREATED, A.key, B.tag, Local.children


if __name__ == "__main__":
    show(look)
