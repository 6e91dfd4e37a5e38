"""Arguments from HTTP and the command line follow their annotations."""

import enum
import json
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, NewType, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import httpx
import pydantic
import pytest
from click.testing import CliRunner

import statemachines
from consensus import MethodMachine, Replica, command, query
from consensus.cli.app import main
from consensus.machines.calls.arguments import Converter
from consensus.machines.calls.encoding import encode_call
from consensus.remote import wire
from consensus.remote.json_calls import parse_arguments
from tests.consensus.hosting.hosts import TIMING, addresses

if TYPE_CHECKING:
    from collections.abc import Sequence
    from fractions import Fraction

ID = UUID(int=7)
Sku = NewType("Sku", UUID)


class Size(enum.Enum):
    SMALL = "s"
    LARGE = "l"


@dataclass
class Line:
    price: Decimal
    sizes: set[Size] = field(default_factory=set)

    def __post_init__(self):
        if self.price < 0:
            raise ValueError("a price is not negative")


class Point(NamedTuple):
    x: int
    day: date


class Window(TypedDict):
    length: timedelta


class Person(pydantic.BaseModel):
    born: date


class Opaque:
    pass


class Orders(MethodMachine):
    def __init__(self):
        self.last = None

    @command(renamed_arguments={"key": "order"})
    def put(
        self,
        order: Sku | None = None,
        price: Decimal = Decimal(0),
        name: str = "",
        at: datetime | None = None,
        size: Size = Size.SMALL,
        mode: Literal["fast", 1] = 1,
        lines: list[Line] = (),
        point: Point | None = None,
        pair: tuple[int, UUID] | None = None,
        by_number: dict[int, date] | None = None,
        window: Window | None = None,
        person: Person | None = None,
        either: UUID | str = "",
        data: bytes = b"",
        opaque: Opaque | None = None,
        free: Any = None,
        clock: time | None = None,
        day: date | None = None,
        share: float = 0,
        urgent: bool = False,
    ):
        """Keep the arguments.

        This paragraph is not shown.
        """
        self.last = {key: value for key, value in locals().items() if key != "self"}

    @query
    def get(self, name: str):
        return self.last[name]


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    peer, port = addresses("ab").values()
    replica = Replica("a", {"a": peer}, tmp_path_factory.mktemp("a"), client_address=port, **TIMING)
    orders = replica.replicate(Orders(), name="orders")
    replica.replicate(statemachines.Counter(), name="visits")
    with replica, httpx.Client(base_url=f"http://{port}", trust_env=False) as http:
        orders.put()
        yield orders, http, port


def post(http, path, method, convert=True, **arguments):
    body = {"method": f"orders.{method}", "args": arguments, "convert": convert}
    return http.post(path, json=body).json()


def run(port, *arguments):
    return CliRunner().invoke(main, [*arguments, "--endpoints", port])


BERLIN = datetime(2027, 3, 1, 9, tzinfo=ZoneInfo("Europe/Berlin"))


@pytest.mark.parametrize(
    ("name", "given", "expected"),
    [
        ("order", str(ID), ID),
        ("order", None, None),
        ("price", "19.90", Decimal("19.90")),
        ("at", "2027-03-01T09:00:00[Europe/Berlin]", BERLIN),
        ("size", "l", Size.LARGE),
        ("mode", "fast", "fast"),
        ("lines", [{"price": "1", "sizes": ["s"]}], [Line(Decimal(1), {Size.SMALL})]),
        ("point", {"x": 1, "day": "2027-03-01"}, Point(1, date(2027, 3, 1))),
        ("pair", [1, str(ID)], (1, ID)),
        ("by_number", {"-1": "2027-03-01"}, {-1: date(2027, 3, 1)}),
        ("window", {"length": 1.5}, {"length": timedelta(seconds=1.5)}),
        ("person", {"born": "2000-01-02"}, Person(born=date(2000, 1, 2))),
        ("either", str(ID), str(ID)),
        ("data", {"base64": "/w=="}, b"\xff"),
        ("free", {"a": [str(ID)]}, {"a": [str(ID)]}),
    ],
)
def test_an_argument_is_converted_and_returned_as_it_was_given(served, name, given, expected):
    orders, http, _ = served
    assert post(http, "/propose", "put", **{name: given})["outcome"] == "applied"
    assert repr(orders.get(name)) == repr(expected)
    assert post(http, "/query", "get", name=name)["result"] == given


@pytest.mark.parametrize(
    ("name", "given", "message"),
    [
        ("order", "tea", "'order' must be Sku: badly formed"),
        ("price", "NaN", "'price' must be Decimal: it is not finite"),
        ("price", "tea", "'price' must be Decimal"),
        ("price", 0.1 + 0.2, "pass so many digits as text"),
        ("size", "m", "one of 's', 'l'"),
        ("mode", True, "one of 'fast', 1"),
        ("lines", [{"price": -1}], "'lines[0]' must be Line: a price is not negative"),
        ("lines", [{"price": 1, "sizes": [3]}], "'lines[0].sizes[0]' must be Size"),
        ("lines", [{"prise": 1}], "prise"),
        ("pair", [1], "it has 1 items"),
        ("person", {"born": "soon"}, "'person' must be Person"),
        ("opaque", {}, "call the method from Python"),
    ],
)
def test_an_argument_that_does_not_fit_is_not_logged(served, name, given, message):
    _, http, _ = served
    before = http.get("/status").json()["applied_index"]
    answer = post(http, "/propose", "put", **{name: given})
    assert answer["outcome"] == "bad_request" and message in answer["message"]
    assert http.get("/status").json()["applied_index"] == before


def test_http_and_python_callers_are_not_converted_unasked(served):
    orders, http, _ = served
    post(http, "/propose", "put", convert=False, order=str(ID), point={"x": 1})
    assert (orders.get("order"), orders.get("point")) == (str(ID), {"x": 1})
    orders.put(order=str(ID))
    assert orders.get("order") == str(ID)


def test_the_command_line_converts_objects_only_on_request(served):
    orders, _, port = served
    arguments = [f"key={ID}", "price=0.10", "name=007.50", "size=LARGE", 'lines=[{"price": 2}]']
    assert run(port, "call", "orders.put", *arguments).exit_code == 0
    assert [orders.get(name) for name in ("order", "size")] == [ID, Size.LARGE]
    assert (str(orders.get("price")), orders.get("lines")) == ("0.10", [{"price": 2}])
    assert run(port, "call", "orders.put", *arguments, "name=7.50", "--convert").exit_code == 0
    assert (orders.get("name"), orders.get("lines")) == ("7.50", [Line(Decimal(2))])
    shown = run(port, "query", "orders.get", "name=lines").stdout
    assert json.loads(shown) == [{"price": "2", "sizes": []}]
    refused = run(port, "call", "orders.put", "order=7")
    assert refused.exit_code == 1 and "'order' must be" in refused.stderr
    assert run(port, "call", "visits.add", "amount=2").stdout == "2\n"


def test_a_word_of_json_can_be_a_text_and_a_refusal_names_what_was_typed(served):
    orders, _, port = served
    assert run(port, "call", "orders.put", "name=true").exit_code == 0
    assert orders.get("name") == "true"
    assert "it is float" in run(port, "call", "orders.put", "pair=1.5").stderr


@pytest.mark.parametrize(
    ("argument", "expected"),
    [
        ("urgent=True", True),
        ("name=True", "True"),
        ("share=.5", 0.5),
        ("clock=1230", time(12, 30)),
        ("day=20270301", date(2027, 3, 1)),
        ("at=2027-03-01T09:00+01:00[Europe/Berlin]", BERLIN),
        ("at=2027-03-01 08:00Z[Europe/Berlin]", BERLIN),
        ("clock=12.30", None),
        ("clock=12:30.5", None),
        ("day=1800010112", None),
        ("at=1800010112345", None),
        ("at=2027-03-01T12.30", None),
        ("at=2027-03-01+01:00", None),
        ("at=2027-03-01T09:00+05:00[Europe/Berlin]", None),
    ],
)
def test_a_typed_value_is_read_as_meant_or_refused(served, argument, expected):
    orders, http, _ = served
    name, _, text = argument.partition("=")
    body = {"method": "orders.put", "convert": True, **parse_arguments({name: text})}
    response = http.post("/propose", json=body)
    assert response.status_code == (400 if expected is None else 200)
    assert expected is None or repr(orders.get(name)) == repr(expected)


@pytest.mark.drill("refusal: a dict in place of a record")
def test_a_person_can_withdraw_a_command_that_lacks_convert(served, monkeypatch):
    orders, _, port = served
    monkeypatch.setattr("os.isatty", lambda _: True)
    assert run(port, "call", "orders.put", "name=before").exit_code == 0
    call = "call", "orders.put", "name=after", 'lines=[{"price": 2}]'
    withdrawn = CliRunner().invoke(main, [*call, "--endpoints", port], input="n\n")
    assert "Add --convert" in withdrawn.stderr
    assert (withdrawn.exit_code, orders.get("name")) == (1, "before")
    assert run(port, *call, "--convert").exit_code == 0
    assert orders.get("lines")[0].price == 2


def test_a_dict_in_place_of_a_record_causes_a_warning(served):
    _, http, port = served
    call = "call", "orders.put", 'lines=[{"price": 2}]'
    assert "Add --convert" in run(port, *call).stderr
    assert "warning" not in run(port, *call, "--convert").output
    arguments = {"person": {}, "window": {}, "free": {}, "by_number": {}}
    body = {"method": "orders.put", "args": arguments}
    (warning,) = http.post("/propose", json=body).json()["warnings"]
    assert "'person'" in warning and '"convert": true' in warning


@dataclass
class Share:
    day: "date"
    part: "Fraction"


def test_names_that_only_a_type_checker_imports_do_not_prevent_the_conversion():
    class Shares(MethodMachine):
        @command
        def put(self, owners: "Sequence[UUID]", share: Share, part: "Fraction") -> "Fraction":
            return part

    given = {"owners": [str(ID)], "share": {"day": "2027-03-01", "part": 1}, "part": 2}
    converted = Converter().arguments(Shares._raftyard_methods.get("put"), given, {})
    assert converted == {"owners": [ID], "share": Share(date(2027, 3, 1), 1), "part": 2}


@pytest.mark.parametrize("agent", ["curl/8", "python-httpx/0.28"])
def test_the_answer_does_not_depend_on_the_user_agent(served, agent):
    _, http, _ = served
    body = wire.encode_command(encode_call("orders.absent", {}))
    headers = {"User-Agent": agent}
    assert http.post("/query", json=body, headers=headers).status_code == 400
    answer = http.post("/query", json={**body, "timeout_s": 60}, headers=headers).json()
    assert "refused" in answer["result"]


def test_methods_are_described_for_forms(served):
    _, http, _ = served
    methods = {each["method"]: each for each in http.post("/methods", json={}).json()["methods"]}
    assert methods["visits.read"]["kind"] == "query"
    put = methods["orders.put"]
    parameters = {each.pop("name"): each for each in put["parameters"]}
    assert (put["kind"], put["doc"]) == ("command", "Keep the arguments.")
    assert parameters["size"]["choices"] == ["s", "l"]
    assert parameters["by_number"]["type"] == "dict[int, date] | None"
    assert methods["orders.get"]["parameters"][0]["required"]


@pytest.mark.parametrize("name", statemachines.__all__)
def test_conversion_leaves_the_json_of_ready_made_machines_as_it_is(name):
    """Their arguments must be JSON, so an annotation such as ``tuple`` would make calls fail."""
    for method in getattr(getattr(statemachines, name), "_raftyard_methods", ()):
        for argument in method.by_name:
            for value in ("a", 1, 1.5, None, True, [1], ["a"], [["a", 1]], {"1": 1}):
                try:
                    converted = Converter().arguments(method, {argument: value}, {})
                except Exception as error:
                    assert "call the method from Python" not in str(error)
                else:
                    assert repr(converted) == repr({argument: value})
