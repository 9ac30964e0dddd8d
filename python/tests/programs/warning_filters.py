import warnings
from harness import show


class Harmless(UserWarning):
    pass


warnings.simplefilter("error", UserWarning)
warnings.filterwarnings("ignore", category=Harmless)


def warn(category):
    try:
        warnings.warn("careful", category)
    except Warning:
        return "raised"


if __name__ == "__main__":
    show((warn, UserWarning), (warn, Harmless))
