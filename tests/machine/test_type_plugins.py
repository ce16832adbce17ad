"""A type plugin costs nothing in tasks that do not import its types, and works as usual in those that do."""

from machine_support import ended

PLUGIN = """
import functools, {module}
from flyte.types._type_engine import SimpleTransformer, TypeEngine
from flyteidl2.core.types_pb2 import LiteralType

@functools.cache
def register():
    TypeEngine.register(SimpleTransformer("ours", {module}.{kind}, LiteralType(simple="ERROR"), None, None))
"""
PROGRAM = """
import sys, flyte
from flyte.types import TypeEngine
from flyteidl2.core.types_pb2 import LiteralType
env = flyte.TaskEnvironment(name="e")

@env.task
def show() -> int:
    {}
    return 1
"""
LOOKUP = "import frames; print(TypeEngine.get_transformer(frames.Frame).name)"


def install_plugin(lab, name, module, kind):
    lab.install(name, PLUGIN.format(module=module, kind=kind))
    (metadata := lab.site / f"{name}-1.dist-info").mkdir()
    (metadata / "METADATA").write_text(f"Name: {name}")
    (metadata / "entry_points.txt").write_text(f"[flyte.plugins.types]\n{name} = {name}:register")


async def output(lab, machine, body):
    await machine.launch(spec := lab.spec(files={"tiny_tasks.py": PROGRAM.format(body)}))
    await ended(machine, spec.token, 60)
    return lab.folders.output(spec.token)


async def test_a_plugin_is_loaded_when_its_type_can_first_occur(lab, folders):
    lab.install("frames", "class Frame: pass")
    install_plugin(lab, "plugin", "frames", "Frame")
    cases = {
        "print('frames' in sys.modules)": "False",
        LOOKUP: "ours",
        f"import plugin; plugin.register(); {LOOKUP}": "ours",
        "print(TypeEngine.guess_python_type(LiteralType(simple='ERROR')).__name__)": "Frame",
    }
    async with folders.running(mode="zygote") as machine:
        for body, expected in cases.items():
            assert await output(lab, machine, body) == [expected]


async def test_a_plugin_for_a_built_in_type_or_a_broken_one_is_left_to_the_sdk(lab, folders):
    install_plugin(lab, "plugin", "builtins", "complex")
    install_plugin(lab, "broken", "missing", "Frame")
    async with folders.running(mode="zygote") as machine:
        warning, name = await output(lab, machine, "print(TypeEngine.get_transformer(complex).name)")
    assert "No module named 'missing'" in warning and name == "ours"
