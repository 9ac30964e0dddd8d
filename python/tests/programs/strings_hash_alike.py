import time
from harness import Pool

LABELS = {"cat", "dog", "eel", "fox", "gnu", "hen"}


def order(_):
    time.sleep(0.2)
    return hash("cat"), *LABELS


if __name__ == "__main__":
    with Pool(2) as pool:
        print(len(set(pool.map(order, range(6)))))
