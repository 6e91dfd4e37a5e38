"""A local time on each day or on one day of each week, and its moments.

The moments depend on the time zone database of the host, which may differ between members. They
must therefore never enter the replicated state, except through an entry of the log.
"""

from __future__ import annotations

from datetime import UTC, date, datetime, time, timedelta
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

import attrs

DAY_MS: Final = 24 * 3600 * 1000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


class Occurrence(NamedTuple):
    """A local time on one day: milliseconds since the epoch, and the ordinal of the local date."""

    date_ms: int
    day: int


@attrs.frozen
class LocalTime:
    """What ``context.daily`` and ``context.weekly`` return, for ``every=``."""

    clock: time
    zone: str
    weekday: int | None = None

    @classmethod
    def of(cls, clock: time, zone: ZoneInfo, weekday: int | None = None) -> LocalTime:
        """Return a local time for the arguments of a user, or raise ``TypeError``."""
        if not isinstance(clock, time) or clock.tzinfo is not None:
            raise TypeError("a local time is a datetime.time without tzinfo, such as time(9, 30)")
        if not isinstance(zone, ZoneInfo) or not zone.key:
            raise TypeError('the zone is a ZoneInfo with a name, such as ZoneInfo("Europe/Berlin")')
        return cls(clock, zone.key, weekday)

    @classmethod
    def parse(cls, text: str) -> LocalTime:
        """Return the local time for a ``text``."""
        weekday, clock, zone = text.split(" ", 2)
        return cls(time.fromisoformat(clock), zone, None if weekday == "*" else int(weekday))

    @property
    def text(self) -> str:
        """The form in logs and snapshots, such as ``* 09:00:00 Europe/Berlin``."""
        return f"{'*' if self.weekday is None else self.weekday} {self.clock} {self.zone}"

    @property
    def period_ms(self) -> int:
        """The usual time between two occurrences."""
        return DAY_MS if self.weekday is None else 7 * DAY_MS

    def first_after(self, date_ms: int, day: int) -> Occurrence:
        """Return the first occurrence that follows both a moment and a local day.

        Raises:
            ZoneInfoNotFoundError: this host does not know the zone.
        """
        day = max(day + 1, _utc_day(date_ms) - 2)
        while (found := self._on(day)) is None or found.date_ms <= date_ms:
            day += 1
        return found

    def last_until(self, date_ms: int) -> Occurrence:
        """Return the last occurrence that is not after a moment; see ``first_after``."""
        day = _utc_day(date_ms) + 1
        while (found := self._on(day)) is None or found.date_ms > date_ms:
            day -= 1
        return found

    def _on(self, day: int) -> Occurrence | None:
        # Python takes the first of a repeated time, and moves an omitted time forward by the gap.
        moment = datetime.combine(date.fromordinal(day), self.clock, ZoneInfo(self.zone))
        if self.weekday not in (None, moment.weekday()):
            return None
        return Occurrence(-((_EPOCH - moment) // _MILLISECOND), day)


def _utc_day(date_ms: int) -> int:
    return _EPOCH.toordinal() + date_ms // DAY_MS
