def test_a_directory_from_the_client_keeps_its_subfolders(server, tmp_path):
    names = ["test/x.csv", "top", "train/2026/x.csv"]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    assert server.go("listing", "main", "--folder", str(tmp_path))["outputs"] == [[f"{name}={name}" for name in names]]
