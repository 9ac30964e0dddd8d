from harness import show

RATE_A, RATE_B = 2, 3


def step_double(value):
    return 2 * value


def run(step, rate):
    return globals()[f"step_{step}"](eval(f"RATE_{rate}"))


if __name__ == "__main__":
    show((run, "double", "B"))
