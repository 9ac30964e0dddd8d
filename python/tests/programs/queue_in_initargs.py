# Names Manager.
import multiprocessing
from harness import show


def init(queue):
    queue.put("ready")


if __name__ == "__main__":
    show(int, initializer=init, initargs=(multiprocessing.Queue(),))
