"""Generated arguments respect the constraints of models."""

from dataclasses import dataclass

import pytest
from pydantic import BaseModel, Field

from consensus import ConfigError
from consensus.testing.lifecycle.arguments import Examples


class Limit(BaseModel):
    rate: int = Field(gt=5000, le=5010)


class Spec(BaseModel):
    key: str = Field(pattern="^[a-z]{3}-[0-9]$", alias="id")
    limit: Limit


@dataclass
class Signed:
    def __post_init__(self):
        raise ValueError("the signature is wrong")


@pytest.mark.slow
def test_models_with_constraints_are_generated():
    def create(self, spec: Spec): ...

    assert len({arguments["spec"].key for arguments in Examples(create, {}).draw(0)}) > 1


@pytest.mark.slow
def test_a_constructor_that_refuses_generated_values_asks_for_a_strategy():
    def create(self, value: Signed): ...

    with pytest.raises(ConfigError, match=r"arguments=.*the signature is wrong"):
        Examples(create, {}).draw(0)
