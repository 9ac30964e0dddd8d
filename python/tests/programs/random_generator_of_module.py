# Names sampling.rng.
import sampling
from harness import show

if __name__ == "__main__":
    show(sampling.draw, sampling.draw)
