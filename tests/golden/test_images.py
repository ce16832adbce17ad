"""What users read of an image that cannot be built: in the client's own words, and in the error of the build's run."""

import re

import pytest

from wingbeat.images.sandbox import works

from .test_command import shown_error, without_versions

UNBUILDABLE = {
    "image-no-such-package": "with_packages",
    "image-apt-package": "with_tools",
    "image-command-writes-outside": "with_commands",
    "image-no-such-python": "with_future_python",
    "image-option-refused": "with_options",
}


@pytest.mark.parametrize("name", UNBUILDABLE)
def test_an_image_that_cannot_be_built_says_which_layer_and_what_to_do(server, golden, name, base_environment):
    if name == "image-command-writes-outside" and works():
        pytest.skip(works())
    base_environment.link_into(server.data / "images")
    result = server.flyte("run", "mistakes.py", UNBUILDABLE[name])
    assert result.code != 0
    # The client itself says why, and where all of it is.
    assert "the image could not be built: " in result.text, result.text
    build = re.search(r"full log: flyte get logs (\w+)", result.text)
    assert build, result.text
    error = shown_error(server, build[1], "a0")
    shown = re.sub(r"\S*/images/envs/\w+", "<environment>", without_versions(error))
    # The layout of uv's own explanation differs between its versions.
    shown = re.sub(r"(error:| *×) No solution.*no-such-package-at-all.*unsatisfiable\.", "<uv's explanation>", shown)
    golden(name, re.sub(r"Python 3\.\d+\.\d+", "Python <python>", shown))
