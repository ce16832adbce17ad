# The functions that the commands in stages.toml can call. $STAGE_TMP is a folder that is removed after the stage.

python() { "${STAGE_VENV:-.venv}/bin/python" "$@"; }
pytest() { python -m pytest -p no:cacheprovider "$@"; }
has() { local each; for each; do command -v "$each" >/dev/null || { echo "$each is not installed"; return 1; }; done; }

# provide MODULE FUNCTION: calls a function of the tests that fills the tool cache.
provide() { python -c "import sys, tests; sys.path.append('scripts'); from $1 import $2; $2()"; }

# isolated COMMAND...: runs it in a network namespace that has only loopback.
isolated() {
	local options=(--net --mount)
	[ "$(id -u)" = 0 ] || options+=(--map-root-user)
	unshare "${options[@]}" bash -c '. .ci/functions.sh && ip link set lo up && "$@"' isolated "$@"
}

# contained COMMAND...: runs it as `isolated` does, with its own processes and temporary folders too. It needs root.
contained() {
	local mounts='for each in /tmp /var/tmp /dev/shm; do mount -t tmpfs tmpfs $each; done
		mkdir -p "$PWD" && mount --no-canonicalize --rbind . "$PWD"'
	CONTAINED=1 TMPDIR=/tmp isolated unshare --pid --kill-child --mount-proc \
		bash -c "$mounts"' && . .ci/functions.sh && "$@"; exit' contained "$@"
}

# unprivileged COMMAND...: runs it as `nobody` if this user is root.
unprivileged() { python scripts/unprivileged.py bash -c '. .ci/functions.sh && "$@"' unprivileged "$@"; }

# conda_python VERSION: prints the path of conda-forge's interpreter, which it installs into the tool cache.
conda_python() { PYTHONPATH=scripts python -c "from tool_cache import conda_program; print(conda_program('python=$1', 'python'))"; }

# other_environment RESOLUTION [PYTHON]: installs the checkout with the dependencies that uv picks by that strategy, or
# with the `locked` ones. The commands after it use that environment.
other_environment() {
	local venv=$STAGE_TMP/$1 pins=requirements.lock
	"${2:-.venv/bin/python}" -m venv "$venv"
	if [ "$1" != locked ]; then
		pins=$venv/pins
		.venv/bin/uv pip compile pyproject.toml --python "$venv" --all-extras --resolution "$1" --no-header --no-annotate -o "$pins"
	fi
	.venv/bin/uv pip install -q --python "$venv" -r "$pins" --group dev -e .
	STAGE_VENV=$venv
}

# Prints the Python version of the image that we ship.
image_python() { sed -n 's/^ARG BASE=.*python:\([0-9.]*\)-.*/\1/p' deploy/Containerfile; }

# Ignores our upper bound on the SDK, to show whether the bound can be raised.
newest_sdk() {
	local venv=$STAGE_TMP/venv tests=tests/conformance
	python -m venv "$venv" &&
		python -m uv pip install -q --python "$venv" -r requirements.lock -e . &&
		python -m uv pip install -q --python "$venv" --upgrade flyte &&
		"$venv/bin/flyte" --version || return
	if [ "$("$venv/bin/flyte" --version)" = "$(.venv/bin/flyte --version)" ]; then
		echo "The newest SDK is the locked one, with which the gate runs all of $tests."
		tests=$tests/test_fanout.py
	fi
	"$venv/bin/python" -m pytest $tests -m "not slow and not podman and not browser"
}
