"""The release of PySyncObj whose API this package provides."""

from typing import Final

VERSION: Final = "0.3.17"
