"""Former location of ``consensus.cli.deploy.manual_switch``."""

from consensus.cli.deploy.manual_switch import *  # noqa: F403
from consensus.cli.deploy.manual_switch import ManualSwitch as Rollout  # noqa: F401
