"""What an interrupted launch or removal leaves on the disk."""

from wingbeat.machine.launch.facts import Facts, all_tokens
from wingbeat.machine.launch.spawner import lay_files
from wingbeat.machine.system.scratch import remove_tree


def test_an_interrupted_removal_is_finished_and_does_not_block_the_next(tmp_path):
    for name in ("t1", "t2", "+removed-t1", "+removed-t3"):
        (tmp_path / name / "work").mkdir(parents=True)
    Facts(tmp_path, "t1").remove(keep_work=False, kept=0)
    assert all_tokens(tmp_path) == ["t2"]
    assert [path.name for path in tmp_path.iterdir()] == ["t2"]


def test_removing_a_link_keeps_its_target(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/kept").touch()
    (tmp_path / "link").symlink_to("data")
    remove_tree(tmp_path / "link")
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["data", "kept"]


def test_the_files_of_an_image_can_be_copied_again_after_a_crash(tmp_path):
    image, work = tmp_path / "image", tmp_path / "work"
    image.mkdir()
    (image / "model").write_text("weights")
    (image / "model").chmod(0o444)
    (image / "latest").symlink_to("model")
    for _ in range(2):
        lay_files(work, ((str(image), "models"),))
    assert (work / "models/latest").read_text() == "weights"


def test_a_tree_is_removed_whatever_its_modes_without_following_links(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/kept").touch()
    for mode in (0o000, 0o400, 0o500):
        folder = tmp_path / "tree" / str(mode)
        (folder / "below").mkdir(parents=True)
        (folder / "below/file").touch()
        (folder / "link").symlink_to(tmp_path / "data")
        folder.chmod(mode)
    remove_tree(tmp_path / "tree")
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["data", "kept"]
