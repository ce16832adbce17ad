"""Which files of a package are bundled."""

import subprocess

import pytest

from wingbeat.sdk import bundle_packages
from wingbeat.sdk.bundle_imports import _completed
from wingbeat.sdk.bundle_packages import package_files, packages_of


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_a_package_is_the_outermost_one_below_the_root(tmp_path):
    packages = ["__init__.py", "a/__init__.py", "a/b/__init__.py", "src/plain/sub/__init__.py", "tests/__init__.py"]
    write(tmp_path, dict.fromkeys([*packages, "flows/x.py", "src/loose.py"], ""))
    assert packages_of(tmp_path.rglob("*.py"), tmp_path) == {tmp_path / "a", tmp_path / "src/plain"}


@pytest.mark.parametrize("repository", [True, False])
def test_hidden_files_stay_out_and_the_user_decides_about_those_that_git_ignores(
    tmp_path, repository, starts_processes
):
    if repository:
        subprocess.run(["git", "init", "-q", tmp_path], check=True)
    rules = {
        ".gitignore": "*.secret\noutputs/\n_version.py\n",
        ".flyteignore": "src/shop/large.bin\n",
        "src/shop/.gitignore": "/local.yaml\n",
        "src/shop/cache/.gitignore": "*\n",
    }
    out = ["clé.secret", "outputs/a/b.csv", "large.bin", "local.yaml", "cache/x", ".aws/config", "a.py~", "run.log"]
    kept = ["__init__.py", "conf/local.yaml", "data/größe [1].csv"]
    write(tmp_path, rules | {f"src/shop/{name}": "" for name in (*out, *kept, "_version.py")})
    package = tmp_path / "src/shop"
    for name in sorted(out[:2] + out[3:5]):
        others = {package / each for each in out if each != name}
        with pytest.raises(ValueError, match=f"Git ignores {package / name}, .* add src/shop/{name} or its folder"):
            package_files(package, tmp_path, others)
    write(tmp_path, {".flyteignore": "src/shop/large.bin\nsrc/shop/clé.secret\nsrc/shop/outputs\nsrc/shop/cache/\n"})
    included = {package / "local.yaml"}
    assert sorted(package_files(package, tmp_path, included)) == [package / name for name in kept]


@pytest.mark.parametrize(
    ("text", "refusal"),
    [
        ("x" * 1001, "largest file is .*extra"),
        ('{"private_key": "-----BEGIN PRIVATE KEY-----\\n' + "Ab3+" * 16, "extra holds a private key"),
    ],
)
def test_what_is_large_or_a_private_key_is_refused_unless_it_is_included(tmp_path, monkeypatch, text, refusal):
    monkeypatch.setattr(bundle_packages, "MAX_BYTES", 1000)
    write(tmp_path, {"shop/__init__.py": "HEADER = '-----BEGIN PRIVATE KEY-----'", "shop/extra": text})
    with pytest.raises(ValueError, match=refusal):
        package_files(tmp_path / "shop", tmp_path, ())
    assert package_files(tmp_path / "shop", tmp_path, {tmp_path / "shop/extra"}) == [tmp_path / "shop/__init__.py"]


def test_an_import_in_any_block_adds_its_module(tmp_path, monkeypatch):
    source = """
class Job:
    async def run(self):
        try:
            import in_try
        except OSError:
            import in_except
        else:
            import in_else
        finally:
            match self:
                case _:
                    import in_case
"""
    modules = [f"in_{name}.py" for name in ("try", "except", "else", "case")]
    write(tmp_path, {"main.py": source, "unused.py": "", **dict.fromkeys(modules, "")})
    monkeypatch.syspath_prepend(tmp_path)
    assert {each.name for each in _completed({tmp_path / "main.py"}, tmp_path)} == {"main.py", *modules}


@pytest.mark.parametrize(
    "source",
    [
        "import os\ndef a():\n    pass\ndef b():\n    import late\ndef c():\n    pass\n",
        'import late\nTEXT = """\ndef a():\n"""\n',
        "import late\n@important\ndef a():\n    pass\n",
        'import late\nTEXT = """\nimport unused\nclass A: ...\n"""\ndef a():\n    pass\n',
    ],
    ids=["between definitions", "definition in a string", "decorator", "import in a string"],
)
def test_imports_are_found_wherever_the_last_one_is(tmp_path, monkeypatch, source):
    write(tmp_path, {"main.py": source, "late.py": "", "unused.py": ""})
    monkeypatch.syspath_prepend(tmp_path)
    assert {each.name for each in _completed({tmp_path / "main.py"}, tmp_path)} == {"main.py", "late.py"}
