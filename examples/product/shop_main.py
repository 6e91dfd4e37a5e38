"""The entry point of a PyInstaller build, which has one executable for both programs."""

import sys

import uvicorn

from consensus.cli import main

if sys.argv[1:2] == ["serve"]:
    uvicorn.main(["shop_server:app", *sys.argv[2:]])
else:
    main()
