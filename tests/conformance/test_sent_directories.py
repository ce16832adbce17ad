def test_a_directory_from_the_client_keeps_its_subfolders(server, tmp_path):
    names = ["test/x.csv", "top", "train/2026/x.csv"]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    assert server.go("listing", "main", "--folder", str(tmp_path))["outputs"] == [[f"{name}={name}" for name in names]]


def test_an_empty_directory_is_refused_with_advice(server, tmp_path):
    result = server.flyte("run", "listing.py", "main", "--folder", str(tmp_path), check=False)
    assert result.code != 0 and "has no files to upload" in result.flat
