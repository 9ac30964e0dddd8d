import chatty
from harness import show


def work():
    chatty.log.warning("once")


if __name__ == "__main__":
    show(work)
