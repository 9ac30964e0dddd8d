"""Large pieces of pickles, which travel once and are named by their hash."""

import functools
import hashlib
import math
import pickle
import weakref

MIN_VALUE_BYTES = 64 * 1024
MAX_FRAME_BYTES = 4 * MIN_VALUE_BYTES
"""A pickler writes frames of about 64 KiB. A much larger write is one string or buffer."""


class TooLargeError(Exception):
    pass


class Value:
    def __init__(self, data: bytes) -> None:
        self.data = data
        self.digest = hashlib.sha256(data).hexdigest()

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (self.digest,)


_by_sample: weakref.WeakValueDictionary[tuple[int, bytes], Value] = weakref.WeakValueDictionary()
_by_digest: weakref.WeakValueDictionary[str, Value] = weakref.WeakValueDictionary()


def value_of(view: memoryview) -> Value:
    """Equal content is held once. Comparing it with a likely match is far cheaper than copying and hashing it."""
    sample = len(view), bytes(view[:: len(view) // 64 | 1])
    value = _by_sample.get(sample)
    if value is None or not value.data.startswith(view):
        value = Value(bytes(view))
        value = _by_sample[sample] = _by_digest.setdefault(value.digest, value)
    return value


@functools.lru_cache(maxsize=128)
def _intern(data: bytes) -> bytes:
    return data


class PartWriter:
    """A pickler's output file. It splits the stream so that a repeated object yields the same part again."""

    def __init__(self, max_bytes: float = math.inf) -> None:
        self.parts: list[bytes | Value] = []
        self._frames: list[bytes] = []
        self._space = max_bytes

    def write(self, data: bytes | bytearray | pickle.PickleBuffer) -> None:
        self._space -= memoryview(data).nbytes
        if self._space < 0:
            raise TooLargeError
        if isinstance(data, bytes) and len(data) < MAX_FRAME_BYTES:
            self._frames.append(data)
        else:
            self.end_part()
            self.parts.append(value_of(pickle.PickleBuffer(data).raw()))

    def end_part(self) -> None:
        data = b"".join(self._frames)
        self._frames.clear()
        if data:
            self.parts.append(_intern(data) if len(data) < MIN_VALUE_BYTES else value_of(memoryview(data)))
