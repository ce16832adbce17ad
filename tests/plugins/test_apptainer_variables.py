"""A task does not run in Apptainer without a variable that it has declared."""

import pytest

from wingbeat.plugins import PermanentPluginError

from .test_apptainer import words


@pytest.mark.parametrize("name", ["a.b", "a-b", "1a", "UID", "EUID", "GID"])
def test_a_variable_that_apptainer_cannot_set_is_refused(name):
    with pytest.raises(PermanentPluginError, match=f"cannot set the variables {name};"):
        words(variables=["USER_UID", name, "GIDS"])
