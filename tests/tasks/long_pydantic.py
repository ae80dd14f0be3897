"""Real pydantic models as arguments and results. .ci/run installs pydantic."""

import unittest
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Generic, TypeVar
from uuid import UUID

from pydantic import BaseModel, Field, Json, RootModel, SecretStr, computed_field

from raftnet.tasks.signatures import result_annotation
from raftnet.tasks.values import decode, encode
from tests.tasks.test_values import ID, WHAT, travelled

T = TypeVar("T")


class Line(BaseModel, strict=True, extra="forbid"):
    id: UUID
    price: Decimal
    at: datetime = datetime(2030, 1, 31, tzinfo=UTC)

    @computed_field
    def doubled(self) -> Decimal:
        return self.price * 2


class Page(BaseModel, Generic[T]):
    items: list[T]
    notes: Any = None


class Aliased(BaseModel):
    user_id: int = Field(alias="userId")
    raw: Json[list[int]]


class Shown(BaseModel):
    user_id: int = Field(serialization_alias="userId")


class Login(BaseModel):
    password: SecretStr


class ModelTest(unittest.TestCase):
    def test_models_come_back_equal(self):
        line = Line(id=ID, price=Decimal("1.10"))
        for value in (line, Page[Line](items=[line]), Aliased(userId=1, raw="[1]"),
                      Shown(user_id=1), RootModel[set[UUID]]({ID})):
            self.assertEqual(travelled(value, type(value)), value)
            self.assertEqual(travelled([value], list[Login | type(value) | None]), [value])
        self.assertIs(result_annotation(Line.model_validate), Line)

    def test_models_that_would_change_are_refused(self):
        for value in (Login(password="a"), Page(items=[ID]), Page[int](items=[], notes=ID),
                      Page[float](items=[float("nan")]), Page[bytes](items=[b"\xff"])):
            with self.assertRaisesRegex(TypeError, rf"\A{WHAT}: .*\Z", msg=value):
                encode(value, type(value), WHAT)

    def test_a_validation_error_is_one_line(self):
        with self.assertRaisesRegex(TypeError, r"\A.*ValidationError: .* price Field required.*\Z"):
            decode({"id": str(ID)}, Line, WHAT)
