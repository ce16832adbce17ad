import pytest


@pytest.mark.parametrize("options", [(), ("--allow-other-users",)])
def test_up_warns_when_other_users_cannot_reach_the_data(cli, unused_port, options):
    started = cli("up", "--detach", "--port", str(unused_port), *options)
    assert started.code == 0
    assert ("--storage s3://" in started.err) == bool(options)
