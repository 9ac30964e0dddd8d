import sqlite3
from harness import show

database = sqlite3.connect(":memory:")


def init():
    global database
    database = sqlite3.connect(":memory:")


def query():
    return database.execute("SELECT 6 * 7").fetchone()


if __name__ == "__main__":
    show(query, initializer=init)
