"""Input for `make types`. If mypy stops seeing the members of protobuf messages, these ignores become errors."""

from flyteidl2.workflow.run_service_pb2 import CreateRunRequest


def misspelled(request: CreateRunRequest) -> None:
    print(request.run_idd)  # type: ignore[attr-defined]
    print(request.ByteSise())  # type: ignore[attr-defined]
