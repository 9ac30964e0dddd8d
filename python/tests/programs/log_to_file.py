import logging, pathlib
from harness import show

logging.basicConfig(level=logging.INFO, filename="run.log", format="%(levelname)s %(name)s %(funcName)s %(message)s")
logging.getLogger("quiet").setLevel(logging.ERROR)


def work(number):
    logging.debug("hidden")
    logging.getLogger("quiet").warning("hidden")
    logging.info("item %d\nof é", number)
    logging.getLogger("job").error("failed", exc_info=KeyError(number))


if __name__ == "__main__":
    show((work, 1), (work, 2))
    print(pathlib.Path("run.log").read_text())
