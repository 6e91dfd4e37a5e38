"""An auction. Run three copies, each with its own address first, and type "LOT BIDDER AMOUNT".

python -m examples.auction 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
"""

import signal
import sys
import threading
from pathlib import Path

from consensus import MethodMachine, Replica, command, context
from statemachines import subscribe


class Auction(MethodMachine):
    def __init__(self) -> None:
        self.best: dict[str, tuple[int, str]] = {}

    @command
    def bid(self, lot: str, bidder: str, amount: int) -> None:
        if lot not in self.best or amount > self.best[lot][0]:
            self.best[lot] = amount, bidder
            context.schedule(self.close, lot, after=5, key=("close", lot))  # replaces the last one

    @command
    def close(self, lot: str) -> None:
        context.emit((lot, *self.best.pop(lot)))


def charge(lot: str, amount: int, bidder: str, *, idempotency_key: str) -> None:
    """Simulate a payment service that ignores a charge whose key it has already seen."""
    Path(f"{idempotency_key}.charge").write_text(f"{bidder} pays {amount} for {lot}\n")
    print(f"charged {bidder} for {lot}", flush=True)


def read_bids() -> None:
    for lot, bidder, amount in filter(None, map(str.split, sys.stdin)):
        auction.bid(lot, bidder, int(amount))
        print(f"bid {amount} for {lot}", flush=True)
    sales.close()


signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # shut down cleanly
replica = Replica(sys.argv[1], sys.argv[2:], switch_interval_s=0.0002)
auction = replica.replicate(Auction())
sales = subscribe(auction, name="billing", ttl_s=5)
with replica:
    threading.Thread(target=read_bids, daemon=True).start()
    # One process at a time charges. A charge that raises an exception is retried.
    sales.run(lambda sale: charge(*sale.value, idempotency_key=sale.id))
