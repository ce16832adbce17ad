"""Who gets the requests of an app, as it is said and written down."""

import pytest

from wingbeat.apps import Share
from wingbeat.apps.traffic import check
from wingbeat.control.rpc.errors import InvalidRequest, Taken


async def revisions(serving, make, count=2):
    for number in range(1, count + 1):
        await serving.deploy("web", make.spec(greeting=f"number {number}"))
    return serving.serving.lifecycle


async def test_a_split_holds_for_later_revisions_and_after_a_restart(start, make):
    serving = await start()
    lifecycle = await revisions(serving, make)
    shares = (Share(revision=1, percent=90), Share(revision=2, percent=10, tag="preview"))
    await lifecycle.share(serving.id("web"), shares)
    await serving.deploy("web", make.spec(greeting="number 3"))
    applied = serving.backend.applied[-1]
    assert (applied.number, applied.shares) == (3, shares)
    assert [(other.number, other.env["GREETING"]) for other in applied.others] == [(2, "number 2"), (1, "number 1")]
    await serving.end()
    again = await start()
    assert (await again.serving.lifecycle.get(again.id("web"))).traffic == shares


async def test_a_rollback_gets_all_requests_and_tags_stay(serving, make):
    lifecycle = await revisions(serving, make)
    app = serving.id("web")
    await lifecycle.share(app, [Share(revision=1, percent=50), Share(revision=2, tag="preview")])
    assert (await lifecycle.roll_back(app)).traffic == (Share(revision=2, tag="preview"),)


async def test_a_tag_cannot_take_the_name_of_another_app(serving, make):
    lifecycle = await revisions(serving, make)
    await serving.deploy("preview-web")
    with pytest.raises(Taken, match="preview-web-default-development"):
        await lifecycle.share(serving.id("web"), [Share(revision=1, tag="preview")])
    assert (await lifecycle.get(serving.id("web"))).traffic == ()


async def test_a_revision_that_gets_requests_is_kept_however_many_follow(serving, make, monkeypatch):
    monkeypatch.setattr("wingbeat.apps.records.MAX_REVISIONS", 2)
    lifecycle = await revisions(serving, make)
    await lifecycle.share(serving.id("web"), [Share(revision=1, percent=50)])
    for number in (3, 4, 5):
        await serving.deploy("web", make.spec(greeting=f"number {number}"))
    assert [old.number for old in await lifecycle.revisions(serving.id("web"))] == [5, 4, 1]


WRONG = {
    "no revision 7": [Share(revision=7, percent=10)],
    "the traffic percentages add up to 110 %": [Share(revision=1, percent=60), Share(revision=2, percent=50)],
    "only once in a traffic split": [Share(revision=1, percent=6), Share(revision=1, percent=5)],
    "1 to 100, or a tag": [Share(revision=1)],
    "is not a valid tag": [Share(revision=1, tag="No Tag")],
    "two revisions": [Share(revision=1, tag="a"), Share(revision=2, tag="a")],
}


@pytest.mark.parametrize("words", WRONG)
def test_what_cannot_be_is_refused_in_words(words):
    with pytest.raises(InvalidRequest, match=words):
        check("web", WRONG[words], [1, 2])
