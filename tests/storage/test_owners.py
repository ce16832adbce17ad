"""The pairs of installations whose outcome depends on the storage, on a bucket."""

import pytest
from tests.ownership.conftest import site  # noqa: F401
from tests.ownership.test_pairs import (  # noqa: F401
    test_a_restored_copy_is_refused_beside_its_original_and_replaces_a_lost_one,
    test_a_second_installation_is_refused_and_told_the_owner,
    test_a_takeover_ends_the_old_owner_and_its_token_works_once,
    test_installations_from_before_records_share_until_one_takes_over,
    test_of_racing_first_starts_one_wins,
    test_the_owner_repairs_its_record,
    test_who_starts_while_the_record_is_missing_neither_locks_the_owner_out_nor_has_the_uploads,
)

pytestmark = pytest.mark.s3


@pytest.fixture(params=["s3", "abfs"])
def scheme(request):
    return request.param


@pytest.fixture
def storage(bucket_storage):
    return bucket_storage
