import ctypes
from harness import show


class Point(ctypes.Structure):
    _fields_ = [("x", ctypes.c_int), ("tag", ctypes.c_char * 3)]

    def double(self):
        return 2 * self.x


class Line(ctypes.Structure):
    _fields_ = [("ends", Point * 2)]


def look(point):
    return point.double(), point.tag, ctypes.sizeof(Line), Line((point, point)).ends[1].x


if __name__ == "__main__":
    show((look, Point(4, b"ab")))
