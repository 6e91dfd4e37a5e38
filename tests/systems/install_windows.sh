#!/usr/bin/env bash
# Installs Windows' Python with Raftyard's dependencies, and a Wine prefix, in .setup/windows (1 GB).
# tests/setup.sh runs it. It needs Wine, and micromamba or conda.
set -euo pipefail
cd "$(dirname "$0")/../.."
target=$PWD/.setup/windows
packages=$target/python/Lib/site-packages
stamp=$(cat tests/systems/install_windows.sh constraints.txt | cksum)
[ "$(cat "$target/complete" 2>/dev/null)" != "$stamp" ] || exit 0
installer=$(command -v micromamba || command -v mamba || command -v conda)
rm -rf "$target"
mkdir -p "$target"

"$installer" create -q -y -p "$target/python" --platform win-64 --override-channels -c conda-forge \
    python=3.14 pip setuptools
if [ -d "$target/python/lib" ]; then # micromamba uses the layout of its own system for pure packages
    mv "$target"/python/lib/python3.14/site-packages/* "$packages"
    rm -r "$target/python/lib"
fi

# Newer extensions in Rust need a library that Wine 8 lacks.
grep -viE '^(bcrypt|cryptography|fastcrc|hypothesis|pydantic.*|fastapi)==' constraints.txt >"$target/constraints.txt"
# This pip runs with any Python, so the script need not wait for the virtual environment.
"${PYTHON:-python3}" "$packages/pip" install --quiet --no-compile --target "$packages" \
    --platform win_amd64 --python-version 3.14 --only-binary :all: --constraint "$target/constraints.txt" \
    bcrypt==4.1.2 cryptography==42.0.5 fastcrc==0.3.6 hypothesis==6.140.0 \
    attrs click colorama dnspython flask grpcio h11 hpack httpx lmdb prometheus-client \
    prompt-toolkit protobuf pytest pytest-asyncio pytest-timeout pyyaml rich structlog tzdata uvicorn \
    wsproto

# Wine 8 aborts in platform.system() and in shutil.copy2. Both work without these functions.
rm "$target/python/DLLs/_wmi.pyd"
printf 'import _winapi\ndel _winapi.CopyFile2\n' >"$packages/sitecustomize.py"

export WINEPREFIX=$target/prefix WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe='
wine wineboot --init
wine winecfg -v win10
# `raftyard dev` writes no bytecode, so each of its processes would compile these packages.
env -u PYTHONDONTWRITEBYTECODE WINEPATH="Z:${target//\//\\}\\python\\Library\\bin" wine "$target/python/python.exe" \
    -c 'import flask, httpx, prometheus_client, rich.table, structlog, uvicorn' 2>&1 </dev/null | cat
wineserver --wait
echo "$stamp" >"$target/complete"
