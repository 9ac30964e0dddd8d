from pathlib import Path

import pytest
from support import start_script, write

CONFIG = """
    import abc, dataclasses, logging, threading, typing
    from random import random
    PARAMS, MODE, PLUGINS, OWNER, UNSET = {"scale": 1}, None, [], None, object()
    PRESETS = {"a": [1], "b": [2]}
    ACTIVE = PRESETS["a"]
    GUARDED, SAME = [threading.Lock(), 1], [threading.Lock(), set("abcdef")]
    log, T = logging.getLogger(__name__), typing.TypeVar("T")
    @dataclasses.dataclass
    class Options(abc.ABC):
        rate: int = 1
        depth = 1
    options = Options()
    def load(): globals().update(ADDED=5, OWNER="caller")
    def setup(): globals().update(OWNER="initializer"); PARAMS["ready"] = True
    """
MODEL = """
    import config as c
    from config import PARAMS, MODE
    def read(params=PARAMS, unset=c.UNSET):
        import plugin
        shared = params is PARAMS is c.PARAMS, unset is c.UNSET, PARAMS, MODE
        return shared, c.MODE, c.PLUGINS, c.OWNER, c.ADDED, c.ACTIVE, c.PRESETS, c.options, c.Options.depth, params
    """


@pytest.mark.usefixtures("cluster")
def test_module_variables_are_as_in_a_forked_pool_or_named_in_a_warning(tmp_path: Path) -> None:
    write(tmp_path / "config.py", CONFIG)
    write(tmp_path / "model.py", MODEL)
    write(tmp_path / "plugin.py", "import config; config.PLUGINS.append('plugin')")
    edited = write(tmp_path / "edited.py", "")
    script = """
        import concurrent.futures, multiprocessing, pathlib, config as c, edited, model, plugin, nightshift
        pathlib.Path(edited.__file__).write_text("raise SystemExit")
        multiprocessing.set_start_method("fork")
        c.load()
        c.MODE, c.ACTIVE = "fast", c.PRESETS["b"]
        c.options.rate = c.Options.depth = c.GUARDED[1] = 7
        for kind in (concurrent.futures.ProcessPoolExecutor, nightshift.Executor):
            with kind(1, initializer=c.setup) as pool:
                for c.PARAMS["scale"] in (3, 4): print(pool.submit(model.read).result(), end="")
            print()
        """
    stdout, stderr = start_script(tmp_path, script).communicate()
    lines = [line for line in stderr.splitlines() if "import" in line]
    names = [str(edited), "module edited", "config.GUARDED"]
    assert all(name in line for name, line in zip(names, lines, strict=True)), stderr
    expected, actual = stdout.splitlines()
    assert actual == expected
