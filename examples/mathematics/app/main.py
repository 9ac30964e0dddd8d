"""Tries to factor a number with a range of elliptic curves. Each chunk uses different curves."""
import csv
import json
import math
import os


def primes_up_to(limit):
    sieve = bytearray([1]) * (limit + 1)
    for n in range(2, math.isqrt(limit) + 1):
        if sieve[n]:
            sieve[n * n :: n] = bytes(len(range(n * n, limit + 1, n)))
    return [n for n in range(2, limit + 1) if sieve[n]]


def try_curve(n, sigma, bound, primes):
    """Stage 1 and 2 of ECM on one curve in Montgomery's form. Returns a divisor of n, often 1."""
    u, v = (sigma * sigma - 5) % n, 4 * sigma % n
    point = u**3 % n, v**3 % n
    below = 4 * u**3 * v % n
    if math.gcd(below, n) > 1:
        return math.gcd(below, n)
    a24 = ((v - u) ** 3 * (3 * u + v) * pow(below, -1, n)) * pow(4, -1, n) % n

    def double(p):
        plus, minus = (p[0] + p[1]) ** 2 % n, (p[0] - p[1]) ** 2 % n
        return plus * minus % n, (plus - minus) * (minus + a24 * (plus - minus)) % n

    def add(p, q, difference):
        one, two = (p[0] - p[1]) * (q[0] + q[1]), (p[0] + p[1]) * (q[0] - q[1])
        return difference[1] * (one + two) ** 2 % n, difference[0] * (one - two) ** 2 % n

    def multiply(k, p):
        low, high = p, double(p)
        for bit in bin(k)[3:]:
            between = add(low, high, p)
            low, high = (between, double(high)) if bit == "1" else (double(low), between)
        return low

    for prime in primes:
        if prime > bound:
            break
        point = multiply(prime ** int(math.log(bound, prime)), point)
    found = math.gcd(point[1], n)
    if found > 1:
        return found

    # stage 2: one more, larger prime, reached by steps of 30
    around = {k: multiply(k, point) for k in (1, 7, 11, 13)}
    step = multiply(30, point)
    start = bound // 30 + 1
    before, here, product = multiply(30 * (start - 1), point), multiply(30 * start, point), 1
    for _ in range(start, primes[-1] // 30):
        for near in around.values():
            product = product * (here[0] * near[1] - near[0] * here[1]) % n
        before, here = here, add(here, step, before)
    return math.gcd(product, n)


params = json.loads(os.environ["APP_PARAMS"])
number = eval(params["number"], {"__builtins__": {}})  # the schema allows nothing but digits, + - * and brackets
bound, curves = params.get("bound", 5000), params.get("curves", 8)
with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), encoding="utf-8") as file:
    first = json.load(file) * curves + 6
primes = primes_up_to(50 * bound)

factor, tried = "", 0
for sigma in range(first, first + curves):
    tried += 1
    found = try_curve(number, sigma, bound, primes)
    if 1 < found < number:
        factor = found
        break

with open(os.path.join(os.environ["TASK_RESULTS_DIR"], "curves.csv"), "w", newline="", encoding="utf-8") as file:
    table = csv.writer(file)
    table.writerow(["first curve", "curves", "factor"])
    table.writerow([first, tried, factor])
print(tried, "curves,", f"factor {factor}" if factor else "no factor")
