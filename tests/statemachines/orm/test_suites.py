"""The comparison of the ORMs' own suites can fail."""

from tests.statemachines.orm.suites.__main__ import compare


def test_every_difference_from_sqlite3_must_be_explained():
    plain = dict.fromkeys("abcde", "passed") | {"f": "failed"}
    replicated = {"a": "passed", "b": "failed", "c": "skipped", "e": "failed", "f": "failed"}
    replicated["g"] = "failed"
    assert compare(plain, replicated, {"a reason": ["a", "e"]}) == [
        "passed, but is listed as an exception: a",
        "failed: b",
        "skipped: c",
        "not run: d",
        "failed: g",
    ]
    assert compare({}, {}, {}) == ["no test has passed with sqlite3"]
