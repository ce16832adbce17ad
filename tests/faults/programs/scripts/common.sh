# What a script can depend on goes to standard output: each command's exit code, and the fields that it reads.

step() { # step COMMAND...: its output is kept in `out`
	"$@" >out
	echo "$? <- $*"
}

field() { # field EXPRESSION: evaluated on the JSON in `out`, which is `it`
	python -c "import json; it = json.load(open('out')); print('   ', $1)"
}

until_says() { # until_says TEXT COMMAND...
	local deadline=$((SECONDS + 120))
	until "${@:2}" 2>&1 | grep -q "$1"; do
		((SECONDS < deadline)) || { echo "never said $1: ${*:2}"; exit 1; }
		sleep 0.5
	done
}
