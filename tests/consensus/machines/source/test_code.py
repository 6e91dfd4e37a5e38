"""Reading bytecode, which differs in each version of Python."""

import argparse
import dis
import inspect

import pytest

from consensus.machines.source.code import constant_names, names_in, symbols_in


def test_the_fast_reader_finds_the_same_symbols_as_dis():
    many_names = "".join(f"\n    import m{i}; m{i}.a{i} = g{i}.f{i}()" for i in range(100))
    code = compile(f"{inspect.getsource(argparse)}\ndef large():{many_names}", "", "exec")
    expected = [each[:2] for each in names_in(code) if dis.opmap[each[0]] in dis.hasname]
    assert set(symbols_in(code)) == set(expected)


@pytest.mark.parametrize(
    ("source", "names"),
    [
        ("getattr(a, 'x')", ["x"]),
        ("getattr(a.f('y')['z'], 'x', dict(b='y')).f('z')", ["x"]),
        ("getattr(getattr(a, b), 'x', getattr(a, 'y'))", ["x", None, "y"]),
        ("(getattr(it, 'x') for it in a)", ["x"]),
        ("getattr(a, b, 'x')", [None]),
        ("getattr(a['x'], b, a)", [None]),
        ("getattr(a, 'x' + b)", [None]),
        ("getattr(a, f'x{b}')", [None]),
        ("getattr(a, 'x'.upper())", [None]),
        ("getattr(a, b or 'x')", [None]),
        ("getattr(a, 'x' if b else b)", [None]),
        ("getattr(*a, 'x')", [None]),
        ("reduce(getattr, a, 'x')", [None]),
    ],
)
def test_which_names_of_attributes_are_constant(source, names):
    assert constant_names(eval(f"lambda a, b: {source}").__code__, "getattr") == names
