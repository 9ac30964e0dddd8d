import pydantic
from harness import show

type Price = float


class Item(pydantic.BaseModel):
    price: Price
    parts: list[Item] = []


def look():
    return Item(price="2.5", parts=[{"price": 1}]), list(Item.model_fields), Item.__annotations__


if __name__ == "__main__":
    show(look)
