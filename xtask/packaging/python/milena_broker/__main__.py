"""The commands `milena` and `milena-broker`."""

import os
import sys
from typing import NoReturn

from . import BINARY


def main() -> NoReturn:
    os.execv(BINARY, ["milena", *sys.argv[1:]])


if __name__ == "__main__":
    main()
