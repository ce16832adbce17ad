"""What a task's file changes inside a library is seen by the imports below it, as in a fresh interpreter."""

import pytest
from preloading_lab import LIBRARY

pytestmark = pytest.mark.slow

BASE = """
class Model:
    hooks = []
    def fit(self): return "stock"
def load(): return "stock"
LIMIT, REGISTRY, ORDER = "stock", {}, ["stock"]
"""


@pytest.fixture
async def machine(folders, lab):
    for name in ("sympy", "dependency", "exotic"):
        lab.install(name, BASE)
    lab.install("xarray", "import dependency")
    async with folders.running(mode="zygote") as machine:
        yield machine


async def test_a_registration_in_pillow_is_overwritten_by_its_plugin(lab, machine):
    top = "from PIL import Image\nImage.register_mime('PNG', 'own')\nimport PIL.PngImagePlugin, networkx\n"
    assert await lab.run(machine, 2, f"{top}networkx.MODE = Image.MIME['PNG']") == ["image/png cold"] * 2


@pytest.mark.parametrize(
    ("module", "change", "read"),
    [
        ("sympy", "Model.fit = lambda self: 'own'", "Model().fit()"),
        ("sympy", "Model.hooks.append('own')", "Model.hooks[0] if sympy.Model.hooks else ''"),
        ("sympy", "REGISTRY['a'] = 'own'", "REGISTRY.get('a')"),
        ("sympy", "ORDER.insert(0, 'own')", "ORDER[0]"),
        ("sympy", "LIMIT = 'own'", "LIMIT"),
        ("sympy", "added = 'own'", "__dict__.get('added')"),
        ("sympy", "__dict__.pop('load')", "__dict__.get('load', 'own')"),
        ("xarray", "dependency.REGISTRY['a'] = 'own'", "dependency.REGISTRY.get('a')"),
        ("exotic", "load = lambda: 'own'", "load()"),
        ("exotic", "Model.fit = lambda self: 'own'", "Model().fit()"),
        ("json", "JSONEncoder.default = lambda self, thing: 'own'", "dumps(object()).strip('\"')"),
        ("colorsys", "rgb_to_hls = lambda *_: 'own'", "rgb_to_hls(0, 0, 0)"),
    ],
)
async def test_an_import_sees_a_change_above_it(lab, machine, module, change, read):
    lab.install("networkx", f"{LIBRARY}import {module}\ntry: MODE = str({module}.{read})\nexcept TypeError: pass")
    assert await lab.run(machine, 2, f"import {module}\n{module}.{change}\nimport networkx") == ["own cold"] * 2
    assert "above the import" in lab.note


async def test_a_patch_in_a_library_that_no_preloaded_one_needs_prevents_nothing(lab, machine):
    top = "import exotic\nexotic.load = exotic.LIMIT = None\nimport networkx"
    assert await lab.run(machine, 2, top) == ["None cold", "None warm"]


async def test_using_a_library_or_patching_it_below_the_imports_prevents_nothing(lab, machine):
    top = "import sympy, exotic, re\nclass Own(sympy.Model): pass\nOwn().fit(), re.compile('new'), exotic.load()\n"
    top += "import networkx\nsympy.Model.fit = None"
    assert await lab.run(machine, 2, top) == ["None cold", "None warm"]
