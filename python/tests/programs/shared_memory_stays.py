# Only on this machine.
import time
from multiprocessing import shared_memory
from harness import show


def read(name):
    segment = shared_memory.SharedMemory(name)
    value = segment.buf[0]
    segment.close()
    return value


if __name__ == "__main__":
    segment = shared_memory.SharedMemory(create=True, size=8)
    segment.buf[0] = 7
    show((read, segment.name))
    time.sleep(1)
    print(read(segment.name))
    segment.unlink()
