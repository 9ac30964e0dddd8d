# Names calendar.setfirstweekday.
import calendar
from harness import show


def weeks():
    calendar.setfirstweekday(6)


def setup():
    weeks()


setup()


def look():
    return calendar.firstweekday()


if __name__ == "__main__":
    show(look)
