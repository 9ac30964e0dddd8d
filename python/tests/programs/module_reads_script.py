import peek
from harness import show

LIMIT = 5
if __name__ == "__main__":
    show(peek.limit)
