REGISTRY, CREATED = {}, []


class Base:
    def __init_subclass__(cls, key="unnamed"):
        cls.key = key
        REGISTRY[key] = cls


class Meta(type):
    def __new__(cls, name, bases, namespace, *, tag):
        CREATED.append(tag)
        return super().__new__(cls, name, bases, namespace)

    def __init__(cls, name, bases, namespace, *, tag):
        cls.tag = tag
