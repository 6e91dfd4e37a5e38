"""A fingerprint does not depend on what else the process does."""

import ast
import gc
import inspect

from consensus.machines.source.fingerprints import _source_text


def test_a_finalizer_may_format_a_traceback_meanwhile(monkeypatch):
    """Such a finalizer calls ``ast.parse``. Here it runs in the first collection inside a parse."""
    monkeypatch.setattr(ast, "parse", inspect.unwrap(ast.parse))
    code, thresholds, parsed = inspect.getfullargspec.__code__, gc.get_threshold(), []
    expected = _source_text.__wrapped__(code)

    def finalize(phase, info):
        caller = inspect.currentframe().f_back
        if not parsed and caller and caller.f_code is ast.parse.__code__:
            parsed.append(ast.parse("1 + 1"))

    gc.collect(0)
    gc.callbacks.append(finalize)
    gc.set_threshold(100)
    try:
        assert _source_text.__wrapped__(code) == expected
    finally:
        gc.set_threshold(*thresholds)
        gc.callbacks.remove(finalize)
