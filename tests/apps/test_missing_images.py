"""The status of an app whose image the SDK named, but never built."""

import pytest

from wingbeat.apps.backend import AppId, Observation, RevisionPhase, RevisionStatus
from wingbeat.apps.conditions import judge

IMAGE = f"flyte:{'0a' * 16}"


@pytest.mark.parametrize(
    ("phase", "reason", "message"),
    [
        (RevisionPhase.FAILED, "ImageMissing", f'Unable to fetch image "{IMAGE}": failed to resolve image to digest'),
        (RevisionPhase.DEPLOYING, "", f'ImagePullBackOff: Back-off pulling image "{IMAGE}"'),
    ],
)
def test_the_status_says_how_to_have_the_image_built(phase, reason, message):
    seen = Observation(revisions=(RevisionStatus(number=1, phase=phase, reason=reason, message=message),))
    told = judge(AppId("local", "default", "development", "app"), True, 1, seen)
    assert message in told.message and "`builder: remote`" in told.message
