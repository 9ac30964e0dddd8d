import contextvars, struct, threading
from harness import show

lock, local, header = threading.Lock(), threading.local(), struct.Struct(">H")
user = contextvars.ContextVar("user", default="nobody")


def work():
    with lock:
        local.value = header.pack(258)
        return local.value, user.get()


if __name__ == "__main__":
    show(work)
