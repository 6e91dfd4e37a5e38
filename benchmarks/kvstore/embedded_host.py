"""An otherwise idle program that embeds a member with the flags of its command line."""

import sys

from kvstore.embed import EmbeddedMember

if __name__ == "__main__":
    with EmbeddedMember(*sys.argv[1:]) as member:
        member.wait_stopped()
