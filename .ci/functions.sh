# The functions that the commands in stages.toml can call. $STAGE_TMP is a folder that is removed after the stage.

python() { .venv/bin/python "$@"; }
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

# unprivileged COMMAND...: runs it as `nobody` if this user is root.
unprivileged() { python scripts/unprivileged.py bash -c '. .ci/functions.sh && "$@"' unprivileged "$@"; }

# conda_python VERSION: prints the path of conda-forge's interpreter, which it installs into the tool cache.
conda_python() { PYTHONPATH=scripts python -c "from tool_cache import conda_program; print(conda_program('python=$1', 'python'))"; }

# unlocked RESOLUTION [PYTHON]: tests with the dependencies that uv picks by that strategy. With another interpreter it
# adds the preloading tests, because preloading depends on details of the import system.
unlocked() {
	local venv=$STAGE_TMP/venv
	"${2:-python}" -m venv "$venv" &&
		python -m uv pip compile pyproject.toml --python "$venv" --all-extras --resolution "$1" --no-header --no-annotate -o "$venv/pins" &&
		python -m uv pip install -q --python "$venv" -r "$venv/pins" --group dev -e . &&
		"$venv/bin/python" scripts/tests.py --dependencies &&
		"$venv/bin/python" -m pytest tests/stores/test_{postgresql,kubernetes_store}.py &&
		"$venv/bin/python" -m pytest tests/dataplane/test_{framing,streams,tls}.py -m slow &&
		{ [ -z "${2:-}" ] || "$venv/bin/python" -m pytest tests/machine/test_{preloading,untested_libraries}.py; }
}

# Ignores our upper bound on the SDK, to show whether the bound can be raised.
newest_sdk() {
	local venv=$STAGE_TMP/venv tests=tests/conformance
	python -m venv "$venv" &&
		python -m uv pip install -q --python "$venv" -r requirements.lock -e . &&
		python -m uv pip install -q --python "$venv" --upgrade flyte &&
		"$venv/bin/flyte" --version || return
	if [ "$("$venv/bin/flyte" --version)" = "$(.venv/bin/flyte --version)" ]; then
		echo "The newest SDK is the locked one, with which the default stage runs all of $tests."
		tests=$tests/test_fanout.py
	fi
	"$venv/bin/python" -m pytest $tests -m "not slow and not podman and not browser"
}
