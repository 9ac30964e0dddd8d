import shapes
from harness import Pool

UNIT = 1


@shapes.register
class Square:
    def area(self):
        return 4 * UNIT


if __name__ == "__main__":
    with Pool() as pool:
        square = pool.submit(shapes.make, "Square").result()
    UNIT = 100
    print(Square().area(), square.area(), type(square) is Square)
