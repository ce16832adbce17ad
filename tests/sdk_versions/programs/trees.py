"""The test data, and the checks of a stored File and Dir that tasks and clients share."""

from pathlib import Path

SHARDS = {f"shard-{number:02}": str(number) for number in range(12)}
TREE = {"empty": "", **SHARDS, "model/weights": "linked", "sub/deep/caf\u00e9 1.txt": "deep"}
SENT = {"sub/x": "nested", "x": "top"}


def write_tree(root, files):
    for name, text in files.items():
        Path(root, name).parent.mkdir(parents=True, exist_ok=True)
        Path(root, name).write_text(text)
    return str(root)


def read_tree(root):
    return {str(path.relative_to(root)): path.read_text() for path in Path(root).rglob("*") if path.is_file()}


def write_linked_tree(root):
    """As in a model cache, one file is a link to a blob outside the directory."""
    tree = write_tree(Path(root, "tree"), TREE)
    Path(tree, "model/weights").rename(Path(root, "blob"))
    Path(tree, "model/weights").symlink_to("../../blob")
    return tree


def check_order(files):
    names = [each.name for each in files]
    assert names == [Path(name).name for name in TREE], names


def check_sync(file, folder):
    for _ in range(2):  # Changing a download must not change the stored data.
        copy, tree = Path(file.download_sync()), Path(folder.download_sync())
        assert (copy.read_text(), read_tree(tree)) == ("note", TREE)
        copy.write_text("changed")
        (tree / "shard-00").write_text("changed")
    with file.open_sync() as opened:
        assert bytes(opened.read()) == b"note"
    check_order(folder.walk_sync())


async def check_async(file, folder):
    for _ in range(2):
        copy, tree = Path(await file.download()), Path(await folder.download())
        assert (copy.read_text(), read_tree(tree)) == ("note", TREE)
        copy.write_text("changed")
        (tree / "shard-00").write_text("changed")
    async with file.open() as opened:
        assert bytes(await opened.read()) == b"note"
    check_order([each async for each in folder.walk()])
