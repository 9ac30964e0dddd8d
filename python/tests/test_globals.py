"""The script's globals are as at `submit`, and travel only when they change."""

import io
import pickle
from pathlib import Path

import pytest
from support import run_script, start_script

from nightshift._fork.snapshot import Snapshot

pytestmark = pytest.mark.usefixtures("cluster")


def test_every_change_between_submits_is_seen(tmp_path: Path) -> None:
    script = """
        import collections, dataclasses, numpy, nightshift
        @dataclasses.dataclass
        class Box:
            size: float = 1
            tag = "a"
        class Slim:
            __slots__ = ("x",)
        def make():
            step = [0]
            def read(): return step[0]
            def bump(value):
                nonlocal step
                step = [value]
            return read, bump
        large, long = {str(n): n for n in range(5000)}, list(range(5000))
        small, nested, box, slim = {"k": 1}, ([[1], []], {2}), Box(), Slim()
        array, raw, order = numpy.zeros(3), bytearray(2), collections.OrderedDict(a=1, b=2)
        (read, bump), slim.x = make(), 0
        def look(default=1):
            seen = large.get("7"), len(large), long[-1], small, nested, box, box.tag, slim.x, array, raw, order
            return repr((*seen, read(), default, vars(look), [each.__name__ for each in Box.__subclasses__()]))
        changes = '''
            large["7"] = 7.0; large["new"] = 1; del large["7"]; long[-1] = -1; long.pop(); small["k"] = True
            small["j"] = small.pop("k"); nested[0][1].append(nested[0][0].pop()); nested[1].add(3); box.size = 0.0
            box.size = -0.0; Box.tag = "b"; box.tag = "c"; slim.x = 1; array[1] = 2; raw[0] = 1; order.move_to_end("a")
            bump(4); look.__defaults__ = (2,); look.mark = 1; del look.mark; small = 5; kept = type("Sub", (Box,), {})
            len = lambda _: "shadowed"; del len'''
        with nightshift.Executor(1) as pool:
            pairs = [(pool.submit(look), look())]
            for change in changes.replace("\\n", ";").strip("; ").split(";"):
                exec(change.strip())
                pairs.append((pool.submit(look), look()))
            print([(future.result(), local) for future, local in pairs if future.result() != local], len(pairs))
        """
    assert run_script(tmp_path, script) == "[] 26\n"


def test_plain_data_has_the_containers_that_pickle_finds() -> None:
    cycle: list[object] = [bytearray(1), {"a": {"b": []}}, {(1, frozenset([(2,)])): ({3},)}]
    cycle += [(cycle, cycle[1]), [[] for _ in range(3)]]
    pickler = pickle.Pickler(io.BytesIO(), 5)
    pickler.dump(cycle)
    memo = pickler.memo.copy()
    expected = {key for key, (_, obj) in memo.items() if type(obj) in (list, dict, set, bytearray)}
    assert Snapshot([cycle], copies_modules=True).mutable.keys() == expected


def test_map_sees_what_a_generator_changes(tmp_path: Path) -> None:
    script = """
        import nightshift
        seen = []
        def items():
            for number in range(3):
                seen.append(number)
                yield number
        with nightshift.Executor(1) as pool:
            print(*pool.map(lambda _: len(seen), items()), *pool.map(lambda _: len(seen), range(2)))
        """
    assert run_script(tmp_path, script) == "1 2 3 3 3\n"


def test_an_unchanged_global_is_pickled_sent_and_unpickled_once(tmp_path: Path) -> None:
    script = """
        import http.client, nightshift
        table = {f"key {number}": number for number in range(100_000)}
        def lookup(): return table.setdefault("first", step), table[f"key {step}"]
        def main():
            global step
            sent, send = [], http.client.HTTPConnection.send
            with nightshift.Executor(1) as pool:
                step = 0
                pool.submit(lookup).result()
                http.client.HTTPConnection.send = lambda self, data: (sent.append(len(data)), send(self, data))
                results = [pool.submit(lookup).result() for _ in range(5)]
                for step in range(1, 20): results.append(pool.submit(lookup).result())
            print(results[-1], sum(sent) < 100_000)
        main()
        """
    assert run_script(tmp_path, script) == "(0, 19) True\n"


def test_a_name_in_a_string_is_current_or_missing(tmp_path: Path) -> None:
    script = """
        import joblib, nightshift.joblib, pathlib
        pathlib.Path("lookup.py").write_text("def find(function): return getattr(function, '__glo' 'bals__')['limit']")
        import lookup
        def by_name(): return limit
        def by_string(): return eval("limit")
        def unforeseen(): return lookup.find(unforeseen)
        with joblib.parallel_config(backend="nightshift", n_jobs=2):
            for limit, function in (2, by_name), (7, by_string), (9, unforeseen):
                try: print(set(joblib.Parallel()(joblib.delayed(function)() for _ in range(8))))
                except KeyError as error: print(error)
        """
    assert run_script(tmp_path, script) == "{2}\n{7}\n'limit'\n"


def test_what_cannot_be_sent_is_named(tmp_path: Path) -> None:
    script = """
        import nightshift, threading
        huge = bytes(20_000_000)
        def outer(guard): return lambda: guard
        with nightshift.Executor(1) as pool:
            print(pool.submit(outer(threading.Lock())).exception().message)
            print(pool.submit(print, 1, file=threading.Lock()).exception().message)
            print(repr(pool.submit(lambda: len(eval("hu" + "ge"))).exception()), end=" ")
            print(pool.submit(lambda: len(huge)).result())
        """
    stdout, stderr = start_script(tmp_path, script).communicate()
    closure, argument, size = stdout.splitlines()
    assert "the variable guard" in closure
    assert "the argument file" in argument
    assert size.startswith("NameError") and size.endswith(" 20000000")
    assert "nightshift: huge " in stderr


def test_globals_last_between_calls(tmp_path: Path) -> None:
    script = """
        import nightshift
        scratch, total, kept = [], 0, []
        def start(): kept.append(0)
        def work(n):
            global total
            total += 1
            scratch.append(n)
            kept.append(n)
            return len(scratch), total, len(kept)
        with nightshift.Executor(1, initializer=start) as pool:
            print(*map(list, zip(*pool.map(work, range(3)))))
        """
    assert run_script(tmp_path, script) == "[1, 2, 3] [1, 2, 3] [2, 3, 4]\n"


def test_a_global_that_is_assigned_again_is_fresh(tmp_path: Path) -> None:
    script = """
        import nightshift
        class Box: seen = []
        total = calls = 0
        def work():
            global total, model, calls
            total, model, calls = total + 1, model or rate, calls + 1
            Box.seen.append(0)
            return memo.setdefault("key", 10 * rate), model, total, len(Box.seen), calls
        def reset():
            global model
            model = None
        with nightshift.Executor(1) as pool:
            for rate in 1, 2, 2:
                memo, total, Box.seen = {}, 0, []
                reset()
                if rate > 5: calls = 0
                print(*[pool.submit(work).result() for _ in range(2 + total + calls)][-1])
            del total
            total = 0
            print(pool.submit(work).result()[2], end=" ")
            total = 0
            print(pool.submit(work).result()[2])
        """
    assert run_script(tmp_path, script) == "10 1 2 2 2\n20 2 2 2 4\n20 2 2 2 6\n1 1\n"


@pytest.mark.parametrize(
    ("target", "named"),
    [
        ("Box.items", "Box.items"),
        pytest.param("default", "work.__defaults__", marks=pytest.mark.slow),
        pytest.param("work.items", "work.items", marks=pytest.mark.slow),
        pytest.param("box.own['list']", "box", marks=pytest.mark.slow),
        pytest.param("imported", "imported", marks=pytest.mark.slow),
    ],
)
def test_what_calls_share_is_named_once(tmp_path: Path, target: str, named: str) -> None:
    (tmp_path / "config.py").write_text("imported = []")
    script = f"""
        import nightshift
        from config import imported
        class Box: items = []
        def work(n, default=[]):
            {target}.append(n)
            return len({target})
        box, work.items = Box(), []
        box.own = dict(list=[])
        with nightshift.Executor(1) as pool:
            print(*pool.map(work, range(3)))
        """
    stdout, stderr = start_script(tmp_path, script).communicate()
    assert stdout == "1 2 3\n", stderr
    notices = [line for line in stderr.splitlines() if "a call has changed" in line]
    assert [f" {named}," in line for line in notices] == [True]


def test_an_untested_python_gets_one_warning(tmp_path: Path) -> None:
    script = """
        import nightshift._versions
        nightshift._versions.NEWEST_TESTED_PYTHON = (3, 9)
        for _ in range(2): nightshift.Executor().terminate_workers()
        """
    process = start_script(tmp_path, script)
    assert process.communicate()[1].count("Python 3.9") == 1
    assert process.returncode == 0
