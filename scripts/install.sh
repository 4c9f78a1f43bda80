#!/bin/sh
# Install this checkout into a virtual environment, unless it is up to date. The Makefile runs:
#
#   install.sh course|grading|test PYTHON VENV CONSTRAINTS
#
# An empty CONSTRAINTS selects the latest versions.
set -eu
profile=$1 python=$2 venv=$3 constraints=$4

# An editable install points at one checkout, so the checkout's path is part of the fingerprint.
inputs=$(pwd -P && cat pyproject.toml ${constraints:+"$constraints"})
fingerprint=$(printf %s "$inputs" | cksum)

read_stamp() { cat "$venv/.kvcore-$1" 2>/dev/null || true; }
locate_venv() { (cd "$venv" >/dev/null && pwd -P); }

if [ -x "$venv/bin/python" ] && [ "$(read_stamp "$profile")" = "$fingerprint" ]; then
  exit 0
fi

"$python" -c 'import sys
if sys.version_info < (3, 11):
    sys.exit("kvcore needs Python 3.11 or later, not %d.%d. Try: make PYTHON=python3.12 ..."
             % sys.version_info[:2])'

if ! mkdir -p "$venv" 2>/dev/null || [ ! -w "$venv" ]; then
  echo "$venv needs to be set up, but you cannot write to it." >&2
  echo "Ask its owner to run \`make install-$profile\`, or use your own: make VENV=DIR ..." >&2
  exit 1
fi

# Scripts in a virtual environment contain its absolute path, and its Python is a symbolic link.
# The location stamp exists only if this script created the environment, so no other is deleted.
location=$(read_stamp location)
if [ -n "$location" ] && { [ "$location" != "$(locate_venv)" ] || [ ! -x "$venv/bin/python" ]; }; then
  echo "Recreating $venv: it was moved or copied, or its Python is gone."
  rm -rf "$venv" .tools/jupyterlite/.installed
fi
existing_files=$(ls -A "$venv" 2>/dev/null || true)

if command -v uv >/dev/null 2>&1; then
  echo "Setting up $venv with uv."
  [ -x "$venv/bin/python" ] || uv venv -q --python "$python" "$venv"
  set -- uv pip install -q --compile-bytecode --python "$venv/bin/python"
else
  echo "Setting up $venv with pip. The first time, this can take a few minutes."
  if ! "$venv/bin/python" -m pip --version >/dev/null 2>&1 && ! "$python" -m venv "$venv"; then
    [ -n "$existing_files" ] || rm -rf "$venv" # Debian without python3-venv leaves a partial one
    exit 1
  fi
  set -- "$venv/bin/python" -m pip install -q --disable-pip-version-check --upgrade-strategy eager
fi
[ -n "$existing_files" ] || locate_venv >"$venv/.kvcore-location"

if [ -d "$venv/conda-meta" ]; then
  echo "Keeping the versions that conda installed."
elif [ -n "$constraints" ]; then
  set -- "$@" --constraint "$constraints"
else
  set -- "$@" --upgrade
fi

case $profile in
  course) extras=course ;;
  grading) extras=course,grading ;;
  *) extras=course,grading,secure,test ;;
esac
rm -f "$venv/.kvcore-course" "$venv/.kvcore-grading" "$venv/.kvcore-test"
"$@" -e ".[$extras]"
# Other users of a shared checkout cannot write bytecode, so compile it for them.
[ ! -w kvcore ] || "$venv/bin/python" -m compileall -q kvcore
for stamp in course "$profile"; do
  echo "$fingerprint" >"$venv/.kvcore-$stamp"
done
