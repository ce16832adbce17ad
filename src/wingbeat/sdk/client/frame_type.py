"""Shows the SDK what a data frame is, for commands that have not imported any of the user's code.

The SDK knows the type only once its data frame engine was imported, which it leaves out to start quickly. So
`flyte get io` of flyte 2.12.1 ends with "No transformers could reverse Flyte literal type structured_dataset_type".
"""

from __future__ import annotations

from typing import Any

from flyte.types import TypeEngine, TypeTransformer
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.types_pb2 import LiteralType


class _Unseen:
    """Stands in the SDK's registry for data frames, until their engine is there. No value has this type."""


class _Transformer(TypeTransformer[_Unseen]):
    def __init__(self) -> None:
        super().__init__("data frames that no code has imported yet", _Unseen)

    def guess_python_type(self, literal_type: LiteralType) -> Any:
        if not literal_type.HasField("structured_dataset_type"):
            raise ValueError("not a data frame")
        from flyte.io import DataFrame  # registers the engine, 0.2 s

        return DataFrame

    def get_literal_type(self, t: Any) -> LiteralType:
        raise ValueError("no value has this type")

    async def to_literal(self, python_val: Any, python_type: Any, expected: LiteralType) -> Literal:
        raise ValueError("no value has this type")

    async def to_python_value(self, lv: Literal, expected_python_type: Any) -> Any:
        raise ValueError("no value has this type")


def install() -> None:
    TypeEngine.register(_Transformer())
