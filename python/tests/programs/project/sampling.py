import random

rng = random.Random(1)


def draw():
    return rng.random()
