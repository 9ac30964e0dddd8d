import dataclasses
import settings
from settings import UNSET
from harness import show

MISSING = object()


@dataclasses.dataclass
class Row:
    name: str


def given(value=MISSING):
    required = dataclasses.fields(Row)[0].default is dataclasses.MISSING
    return value is not MISSING, settings.is_unset(UNSET), required


if __name__ == "__main__":
    show(given)
