KINDS = {}


def register(definition):
    KINDS[definition.__name__] = definition
    return definition


def make(kind, *args):
    return KINDS[kind](*args)
