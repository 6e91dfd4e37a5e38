"""Pages and returned views: how they reach a caller, and where their cursors continue."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from typing import Any

import pytest

from consensus import MethodMachine, Table, command, context, query
from consensus.codec.table import cursors
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.results import decode_result
from consensus.machines.running import RunningCommand
from consensus.machines.signatures.encoding import Call
from consensus.runtime.releases import RELEASE_0_7, RELEASE_0_8, RELEASE_0_9
from consensus.statemachine import GroupTime
from consensus.types import Entry


@dataclass
class Post:
    title: Any
    tags: list[str] = field(default_factory=list)


@dataclass
class Listing:
    posts: Any


def form_of(view: Any, form: str) -> Any:
    return getattr(view, form)() if form else view


class Board(MethodMachine, atomic=True):
    def __init__(self) -> None:
        self.posts: Table[Any, Post] = Table(indexes=["title"])
        self.drafts: Table[Any, Post] = Table()

    @command
    def put(self, titles: dict[Any, Any]) -> None:
        for key, title in titles.items():
            for table in self.posts, self.drafts:
                if title is None:
                    del table[key]
                else:
                    table[key] = Post(title)

    @command
    def remove_and_list(self, key: int, start: Any, form: str, is_page: bool = False) -> Any:
        del self.posts[key]
        view = self.posts.order_by("-title", start=start)
        return [Listing(form_of(view.page(2)[0] if is_page else view, form))]

    @command
    def create(self) -> Any:
        return [context.uuid7(), context.uuid7()]

    @query
    def listing(self, start: Any, form: str) -> Any:
        return [Listing(form_of(self.posts.order_by("-title", start=start), form))]

    @query
    def newest(self, form: str, blanks: bool = False) -> Any:
        page, _ = self.posts.order_by("-title").page(2)
        if blanks:
            page[3].title = ""
            next(reversed(page.values())).tags.append("last")  # type: ignore[call-overload]
        return form_of(page, form)

    @query
    def page(self, after: Any = None, of_drafts: bool = False) -> Any:
        page, cursor = (self.drafts if of_drafts else self.posts).order_by("title").page(2, after)
        return list(page), cursor

    @query
    def cursor(self, key: Any) -> str:
        return self.posts.order_by("title").cursor(key)


def board_with(*titles: Any) -> Board:
    board = Board()
    board.put(dict(enumerate(titles, 1)))
    return board


def call(board: Any, as_text: bool, method: str, **arguments: Any) -> Any:
    """Return the result of a call as a member gives it to a local caller, or to a client."""
    table = Board._raftyard_methods
    request = Call(method, arguments, encode_result=as_text).encode(table.codec)
    if table.get(method).mark.kind == "query":  # type: ignore[union-attr]
        return decode_result(board.query(request), table)
    return decode_result(board.apply(Entry(1, 1, 1, board.prepare_command(request))), table)


FORMS = {
    "": {3: Post("c"), 2: Post("b")},
    "keys": [3, 2],
    "values": [Post("c"), Post("b")],
    "items": [(3, Post("c")), (2, Post("b"))],
}


@pytest.mark.parametrize("as_text", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_each_form_arrives_in_its_order(form: str, as_text: bool) -> None:
    results = [
        call(board_with(*"abc"), as_text, "newest", form=form),
        board_with(*"abc").newest(form),
        call(board_with(*"abc"), as_text, "listing", start="b", form=form)[0].posts,
    ]
    for is_page in False, True:
        arguments = {"key": 4, "start": "b", "form": form, "is_page": is_page}
        results.append(call(board_with(*"abcd"), as_text, "remove_and_list", **arguments)[0].posts)
    assert list(map(repr, results)) == [repr(FORMS[form])] * 5


@pytest.mark.parametrize("form", FORMS)
def test_a_page_travels_as_stored_texts(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    board = board_with(*"abc")
    monkeypatch.delattr(Table, "_row")
    assert call(board, True, "newest", form=form) == FORMS[form]


@pytest.mark.parametrize("as_text", [False, True])
def test_the_changes_of_a_query_to_a_page_reach_the_caller(as_text: bool) -> None:
    board = board_with(*"abc")
    found = call(board, as_text, "newest", form="values", blanks=True)
    assert found == [Post(""), Post("b", ["last"])]
    assert board.newest("values") == FORMS["values"]


@pytest.mark.parametrize("as_text", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_the_error_of_a_returned_view_is_that_of_its_method(form: str, as_text: bool) -> None:
    board = board_with(*"abc")
    with pytest.raises(TypeError, match=r"^(TypeError: )?the lookup has a number"):
        call(board, as_text, "listing", start=1, form=form)
    with pytest.raises(TypeError, match=r"^(TypeError: )?the lookup has a number"):
        call(board, as_text, "remove_and_list", key=1, start=1, form=form)
    with pytest.raises(TypeError, match="the lookup has a number"):
        board.remove_and_list(1, 1, form)
    assert 1 in board.posts


def test_the_cursor_of_the_last_row_gives_the_rows_that_were_added() -> None:
    board = board_with(*"ab")
    cursor = board.cursor(2)
    assert board.page(cursor) == ([], None)
    board.put({2: None, 3: "b"})
    assert board.page(cursor) == ([3], None)
    with pytest.raises(KeyError):
        board.cursor(2)


def test_the_cursor_of_another_table_is_refused() -> None:
    board = board_with(*"abc")
    with pytest.raises(ValueError, match="not a cursor"):
        board.page(board.page()[1], of_drafts=True)


def test_after_a_migration_a_cursor_needs_its_row() -> None:
    board = board_with(100, 200, 300)
    _, cursor = board.page()
    with context.testing(version=2):
        assert board.page(cursor) == ([3], None)
        board.put({1: 1, 2: 2, 3: 3})
        with pytest.raises(ValueError, match="no longer fits"):
            board.page(cursor)


class Former(enum.Enum):
    LOW = 1


class Renamed(enum.Enum):
    LOW = 1


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize(
    ("before", "after"),
    [(date(2030, 1, 1), datetime(2030, 1, 1, tzinfo=UTC)), (Former.LOW, Renamed.LOW)],
)
def test_a_cursor_with_other_kinds_is_refused(before: Any, after: Any, is_released: bool) -> None:
    board = board_with(before, before, before)
    if is_released:
        adapter_of(board).time.release = RELEASE_0_7  # type: ignore[attr-defined]
    _, cursor = board.page()
    assert cursor.startswith("v") != is_released
    with pytest.raises(ValueError, match="no longer fits"):
        board_with(after, after, after).page(cursor)
    other_keys = Board()
    other_keys.put(dict.fromkeys("abc", before))
    with pytest.raises(ValueError, match="no longer fits"):
        other_keys.page(cursor)


@pytest.mark.parametrize("wrap", [str, str.encode, lambda text: (1, (text, 2))])
def test_the_cursor_of_a_long_value_fits_into_a_url(wrap: Any) -> None:
    board = board_with(*(wrap(first + "é" * 5000 + last) for first, last in ["aa", "ab", "ac"]))
    board.put({4: wrap("b" * 5000), 5: wrap("c")})
    _, shared = board.page()
    keys, unique = board.page(shared)
    assert keys == [3, 4] and max(len(shared), len(unique)) < cursors.CHARACTERS_MAX
    board.put({2: None, 4: None})
    assert board.page(unique) == ([5], None)
    with pytest.raises(ValueError, match="no longer fits"):
        board.page(shared)


def test_the_cursor_of_a_long_key_fits_into_a_url() -> None:
    table = Table({"k" * 5000 + last: 0 for last in "abc"})
    _, cursor = table.page(2)
    assert cursor and len(cursor) < cursors.CHARACTERS_MAX
    assert [key[-1] for key in table.page(2, cursor)[0]] == ["c"]


@pytest.mark.parametrize(
    ("release", "end", "shards"), [(RELEASE_0_8, "08000001", 1), (RELEASE_0_9, "09844c68", 4)]
)
def test_keys_grow_in_the_order_of_the_log(release, end, shards) -> None:
    board, keys = Board(), []
    adapter_of(board).time.release = release
    for clock_ms, index in (5, 1), (5, 2), (5, 2**40), (6, 1):
        keys += board.apply(
            Entry(1, index, clock_ms, board.prepare_command(board.encode("create")))
        )
    assert keys == sorted(set(keys))
    assert {key.version for key in keys} == {7}
    assert str(keys[3]) == f"00000000-0005-7000-8000-0000{end}"
    assert len({key.int % 256 for key in keys[::2]}) == shards
    adapter_of(board).time.release = RELEASE_0_7  # type: ignore[attr-defined]
    with pytest.raises(AttributeError, match=r"needs Raftyard 0\.8"):
        board.create()


def test_a_key_does_not_change_the_random_numbers() -> None:
    first, second = (RunningCommand(Board(), Entry(1, 2, 3, b""), GroupTime()) for _ in "ab")
    first.uuid7()
    assert first.random().random() == second.random().random()
