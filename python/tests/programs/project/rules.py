class Rule:
    pass


def check(value):
    return [rule.__name__ for rule in Rule.__subclasses__() if not rule().ok(value)]
