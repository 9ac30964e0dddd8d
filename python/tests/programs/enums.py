import enum
from harness import show


class Planet(enum.Enum):
    EARTH = (6, 2)
    HOME = (6, 2)

    def __init__(self, mass, radius):
        self.density = mass / radius

    @classmethod
    def _missing_(cls, value):
        return cls.EARTH


class Access(enum.IntFlag):
    READ = enum.auto()
    WRITE = enum.auto()


class Mode(str, enum.Enum):
    FAST = "fast"


def look(planet):
    return planet.density, Planet.HOME is planet, Planet("?"), list(Planet), Access(3), Mode("fast").upper()


if __name__ == "__main__":
    show((look, Planet.EARTH))
