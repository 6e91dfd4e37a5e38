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
from consensus import MethodMachine, Refused, Replica, command, query
from consensus.cli.app import main
from consensus.client import wire
from consensus.client.json_calls import raised_by, typed_request
from consensus.deployment.versions.activation import Activation
from consensus.machines.signatures.arguments import Converter
from consensus.machines.signatures.encoding import encode_call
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


class Postcode(str):
    pass


class Cents(int):
    pass


class Offer(pydantic.BaseModel):
    price: Decimal = Decimal(0)
    share: float = 0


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
        postcodes: dict[Postcode, Cents] | None = None,
        postcode: Postcode = Postcode(),  # noqa: B008
        offer: Offer | None = None,
    ):
        """Keep the arguments.

        This paragraph is not shown.
        """
        self.last = {key: value for key, value in locals().items() if key != "self"}

    @query
    def get(self, name: str):
        return self.last[name]

    @command
    def echo(self, value, error: str = ""):
        if error:
            raise {"refused": Refused, "failed": KeyError}[error](value)
        return value


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    peer, port = addresses("ab").values()
    replica = Replica("a", {"a": peer}, tmp_path_factory.mktemp("a"), client_address=port, **TIMING)
    orders = replica.replicate(Orders(), name="orders")
    replica.replicate(statemachines.Counter(), name="visits")
    with replica, httpx.Client(base_url=f"http://{port}", trust_env=False) as http:
        orders.put()
        yield orders, http, port


def post(http, path, method, **arguments):
    body = {"method": f"orders.{method}", "args": arguments}
    return http.post(path, json=body).json()


def run(port, *arguments):
    return CliRunner().invoke(main, [*arguments, "--endpoints", port])


TWICE = datetime(2027, 10, 31, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
BERLIN = datetime(2027, 3, 1, 9, tzinfo=ZoneInfo("Europe/Berlin"))


@pytest.mark.parametrize(
    ("name", "given", "expected"),
    [
        ("order", str(ID), ID),
        ("order", None, None),
        ("price", "19.90", Decimal("19.90")),
        ("at", "2027-03-01T09:00:00[Europe/Berlin]", BERLIN),
        ("at", "2027-10-31T02:30:00[Europe/Berlin]", TWICE),
        ("at", "2027-10-31T02:30:00+01:00[Europe/Berlin]", TWICE.replace(fold=1)),
        ("postcodes", {"01067": 5, "1067": 9}, {"01067": 5, "1067": 9}),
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
        ("order", "tea", "'order' must be UUID: badly formed"),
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
        ("postcodes", {"1": 19.99}, "must be Cents: it is float"),
        ("postcode", None, "must be Postcode: it is null"),
        ("by_number", {"01": "2027-03-01"}, "a key of by_number"),
        ("by_number", {"0": "2027-03-01", "-0": "2027-03-02"}, "stand for the same value"),
        ("at", "2027-03-01T09:00:00.000000001Z", "microsecond"),
        ("window", {"length": 1e-9}, "microsecond"),
        ("data", {"base64": "", "hex": "ff"}, "only the key"),
        ("opaque", {}, "call the method from Python"),
    ],
)
def test_an_argument_that_does_not_fit_is_not_logged(served, name, given, message):
    _, http, _ = served
    before = http.get("/status").json()["applied_index"]
    answer = post(http, "/propose", "put", **{name: given})
    assert answer["outcome"] == "bad_request" and message in answer["message"]
    assert http.get("/status").json()["applied_index"] == before


@pytest.mark.parametrize(
    ("arguments", "status"),
    [
        ('{"price": 0.10000000000000000001}', 400),
        ('{"price": 1e-400}', 400),
        ('{"lines": [{"price": 0.10000000000000000001}]}', 400),
        ('{"offer": {"price": 0.10000000000000000001}}', 400),
        ('{"offer": {"price": 0.25, "share": 0.10000000000000001}, "price": 0.50}', 200),
    ],
)
def test_a_decimal_is_never_rounded(served, arguments, status):
    body = f'{{"method": "orders.put", "args": {arguments}}}'
    assert served[1].post("/propose", content=body).status_code == status


OLD_FIELDS = [
    {},
    {"convert": False},
    {"convert": True, "keep_objects": True, "refuse_dicts": True, "spellings": {}},
]
POINT = {"x": 1, "day": "2027-03-01"}


@pytest.mark.parametrize("fields", OLD_FIELDS)
def test_no_field_prevents_the_conversion(served, fields):
    orders, http, _ = served
    body = {"method": "orders.put", "args": {"order": str(ID), "point": POINT}, **fields}
    assert "warnings" not in http.post("/propose", json=body).json()
    assert (orders.get("order"), orders.get("point")) == (ID, Point(1, date(2027, 3, 1)))


@pytest.mark.parametrize(
    ("fields", "order"),
    [*zip(OLD_FIELDS, [str(ID), str(ID), ID], strict=True)],
    ids=["none", "off", "cli"],
)
def test_the_fields_decide_until_the_activation(served, monkeypatch, fields, order):
    orders, http, _ = served
    monkeypatch.setattr(Activation, "next_release", lambda _: (0, 12))
    body = {"method": "orders.put", "args": {"order": str(ID), "point": POINT}, **fields}
    assert http.post("/propose", json=body).json()["raised"] is False
    assert (orders.get("order"), orders.get("point")) == (order, POINT)


def test_a_retry_after_the_activation_gets_its_first_result(served, monkeypatch):
    orders, http, _ = served
    body = {"method": "orders.put", "args": {"order": str(ID)}, "idempotency_key": "early"}
    with monkeypatch.context() as patch:
        patch.setattr(Activation, "next_release", lambda _: (0, 12))
        assert http.post("/propose", json=body).json()["raised"] is False
    orders.put()
    assert http.post("/propose", json=body).json()["raised"] is False
    other = http.post("/propose", json={**body, "args": {"order": str(UUID(int=8))}})
    assert other.status_code == 422
    assert orders.get("order") is None


@pytest.mark.parametrize(
    ("value", "error"),
    [
        ({"refused": 1}, ""),
        ({"failed": []}, ""),
        ({"failed": {"error": "KeyError", "message": "a"}}, ""),
        ("a", "refused"),
        ("a", "failed"),
    ],
)
def test_only_an_exception_is_reported_as_one(served, value, error):
    _, http, port = served
    answer = post(http, "/propose", "echo", value=value, error=error)
    assert (answer["raised"], raised_by(answer)) == (bool(error), error)
    done = run(port, "call", "orders.echo", f"value={json.dumps(value)}", f"error={error}")
    assert (done.exit_code, done.stdout) == ((1, "") if error else (0, f"{json.dumps(value)}\n"))


@pytest.mark.parametrize(
    "text", ['{"a": 1', "{a: 1}", " [a, b]", "[urgent] call", pytest.param("[" * 99_999, id="deep")]
)
def test_malformed_json_is_text_only_for_a_str(served, text):
    orders, _, port = served
    assert run(port, "call", "orders.put", f"name={text}").exit_code == 0
    for name in "free", "lines":
        done = run(port, "call", "orders.put", f"{name}={text}")
        assert (done.exit_code, done.stderr.count("\n")) == (1, 1)
        assert f"the value of {name} is not valid JSON" in done.stderr
    assert orders.get("name") == text


def test_a_long_value_is_still_read_by_its_annotation(served):
    orders, _, port = served
    text = json.dumps([{"price": 1}] * 100, indent=1)
    assert run(port, "call", "orders.put", f"name={text}", f"free={text}").exit_code == 0
    assert (orders.get("name"), orders.get("free")) == (text, json.loads(text))
    rounded = text.replace("1", "0.10000000000000000001", 1)
    assert "so many digits" in run(port, "call", "orders.put", f"lines={rounded}").stderr
    assert run(port, "call", "orders.put", f"free=[1e-{'9' * 30},{text}]").exit_code == 0


def test_a_file_in_another_encoding_is_read_or_rejected(served):
    orders, _, port = served
    assert run(port, "call", "orders.put", 'free=\ufeff{"city": "Köln"}').exit_code == 0
    assert "not valid text" in run(port, "call", "orders.put", 'free="K\udcf6ln"').stderr
    assert orders.get("free") == {"city": "Köln"}


def test_the_command_line_converts_every_argument(served):
    orders, _, port = served
    arguments = [f"key={ID}", "price=0.10", "name=7.50", "size=LARGE", 'lines=[{"price": 2}]']
    assert run(port, "call", "orders.put", *arguments).exit_code == 0
    assert [orders.get(name) for name in ("order", "size")] == [ID, Size.LARGE]
    assert str(orders.get("price")) == "0.10"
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
        ("name=null", "null"),
        ('name={"a":  1}', '{"a":  1}'),
        ('name="[a]"', "[a]"),
        ("postcode=01067", "01067"),
        ("price=0.10000000000000000001", Decimal("0.10000000000000000001")),
        ('lines=[{"price": 0.10000000000000000001}]', None),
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
    body = typed_request("orders.put", {name: text})
    response = http.post("/propose", json=body)
    assert response.status_code == (400 if expected is None else 200)
    assert expected is None or repr(orders.get(name)) == repr(expected)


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
    converted = Converter().arguments(Shares._raftyard_methods.get("put"), given)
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
                    converted = Converter().arguments(method, {argument: value})
                except Exception as error:
                    assert "call the method from Python" not in str(error)
                else:
                    assert repr(converted) == repr({argument: value})
