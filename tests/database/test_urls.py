"""Errors do not show the secrets of a PostgreSQL URL."""

import traceback

import pytest

from wingbeat.database import DatabaseUnavailable, open_database
from wingbeat.database.postgresql import _without_password


@pytest.mark.parametrize(
    "url", ["u:s?t@h:1/db", "u@h:1/db?password=s@t", "u@h:1/db?sslmode=require&sslpassword=s", "u@h:1/db?pass%77ord=s"]
)
def test_a_url_is_shown_without_secrets(url):
    assert _without_password(f"postgresql://{url}") == "postgresql://u@h:1/db"


async def test_a_malformed_password_is_not_quoted():
    url = "postgresql://u:100%secret@/db"
    with pytest.raises(DatabaseUnavailable, match="percent-encode") as caught:
        await open_database(url)
    assert "100%secret" not in "".join(traceback.format_exception(caught.value))
