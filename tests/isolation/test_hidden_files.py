"""The server's files that sandboxes must not see, wherever they are."""

from wingbeat.server.local.folder import DataFolder
from wingbeat.server.local.sandboxes import shown_in_sandboxes
from wingbeat.settings.model import Settings


def test_the_keys_of_the_server_are_hidden_even_in_a_shared_folder(tmp_path, monkeypatch):
    (shared := tmp_path / "shared").mkdir()
    for name in ("device-secret", "bucket.json", "prices.csv"):
        (shared / name).write_text(name)
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(shared / "bucket.json"))
    monkeypatch.setattr("wingbeat.server.local.sandboxes.program_paths", lambda python: [])
    settings = Settings(data_dir=tmp_path / "data", storage="gs://b/p").model_copy(
        update={"share": (str(shared), "/etc"), "oidc_device_secret_file": shared / "device-secret"}
    )
    shows = shown_in_sandboxes(settings, DataFolder(settings.data_dir))
    assert [file.name for file in shared.iterdir() if shows("default", str(file))] == ["prices.csv"]
    assert shows("default", "/etc/hosts") and not shows("default", "/etc/wingbeat.env")
