import pandas
from harness import show

table, limit = pandas.DataFrame({"v": range(10)}), 7


def above(frame):
    return len(frame.query("v > @limit"))


def count(frame, condition):
    return len(frame.query(condition))


lowest = 2
pandas.set_option("display.precision", 2)


def text():
    return str(pandas.Series([1 / 3]))


if __name__ == "__main__":
    show((above, table), (count, table, "v < @lowest"), text)
