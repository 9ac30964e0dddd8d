import datetime, enum
from harness import show


class Labelled(str, enum.Enum):
    def __new__(cls, code, label):
        member = str.__new__(cls, label)
        member._value_, member._label_ = code, label
        cls._value2member_map_[label] = member
        return member


class Unit(Labelled):
    KM = (1, "kilometre")
    KLICK = (1, "kilometre")
    M = (2, "metre")


class Day(datetime.date, enum.Enum):
    def __new__(cls, day):
        member = datetime.date.__new__(cls, 2020, 1, day)
        member._value_ = day
        return member

    FIRST = 1


def look():
    return Unit.KM.value, Unit.KM.upper(), Unit(2)._label_, Unit("metre").name, len(Unit), Day.FIRST.year, Day(1).value


if __name__ == "__main__":
    show(look)
