"""Engine plugins for kvstore."""

from consensus.engines.native import NativeEngine

SHARED_LOG = "examples.extending.shared_log:SharedLogEngine"
WRAPPED = f"{__name__}:wrapped_native"


def wrapped_native(settings):
    return NativeEngine(settings.name, settings.members, settings.directory, **settings.options)


renamed_native = wrapped_native
