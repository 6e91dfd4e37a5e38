"""What the members of a product, which have generated names and no flags, tell an operator."""

import pytest

from consensus.problems import Code, advised, with_addresses
from tests.consensus.hosting.start.product import TIMEOUT_S
from tests.consensus.hosting.start.product import product as product
from tests.waiting import wait_until_sync

NAME, ADDRESS = "member-0123456789", "10.0.0.1:7001"


@pytest.mark.parametrize(
    "text",
    [
        f"run `raftyard member remove {NAME}`",
        f'pass members={{"{NAME}":"10.9.0.1:7001"}}',
        f"call update_member({NAME!r})",
        f"{NAME} does not answer at {ADDRESS}",
        f"the settings name {NAME} at 10.9.0.1:7001",
        "member-aaaaaaaaaa is unknown, and the operator has chosen the name b",
    ],
)
def test_an_address_is_added_only_where_it_helps(text):
    problem = advised(Code.OTHER, text, [NAME], remedy=f"Restart {NAME}").as_warning()
    located = with_addresses(problem, {NAME: ADDRESS, "b": "10.0.0.2:7001"})
    assert (located.cause, located.remedy) == (text, f"Restart {NAME} ({ADDRESS}).")
    assert located.is_warning and located.subjects == (NAME,)


@pytest.mark.slow
def test_a_missing_member_has_its_address_and_a_removed_one_is_not_told_to_restart(product):
    product.install("abc")
    a, name = product["a"], product["c"].name
    product.stop("c")
    located = f"without {name} ({product.at['c']}), the group"
    wait_until_sync(lambda: any(located in each for each in a.health().problems), TIMEOUT_S)
    wait_until_sync(lambda: any(located in each for each in a.report().problems), TIMEOUT_S)

    a.remove_member(name)
    product.start("c")
    assert_told_to_stop(product["c"])


@pytest.mark.slow
def test_a_member_that_has_applied_its_own_removal_blames_no_other_member(product):
    product.install("abc")
    removed = product["c"]
    product["a"].remove_member(removed.name)
    wait_until_sync(lambda: not any(it.reachable for it in removed.report().members), TIMEOUT_S)
    assert_told_to_stop(removed)


def assert_told_to_stop(removed):
    """A member learns of its removal from the log, or from a peer that refuses it."""

    def check(problems):
        (halted,) = (each for each in problems if each.code is Code.MEMBER_HALTED)
        assert "join with a new name" in halted.remedy and "restart" not in halted.remedy
        assert not any("quorum loss" in each.remedy for each in problems)

    wait_until_sync(lambda: removed.status().removed, TIMEOUT_S)
    check(removed.health().problems)
    report = removed.report()
    if removed.name in report.details:
        check(report.problems)
    else:
        (problem,) = report.problems
        assert "health check, which says why it is not in the group" in problem.remedy
