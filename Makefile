# Two commands: `make demo` and `make test`. Both set up what they need in .venv first.

PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.ready
WORKERS ?= -n auto --maxprocesses 8

# Otherwise hundreds of test processes would compile the same modules.
quick test: export PYTHONDONTWRITEBYTECODE =

.PHONY: demo quick test default-tests checks setup lint format types console layers rules docs site site-serve pictures lock clean bench bench-page

demo: setup
	@$(BIN)/python scripts/demo.py

quick: lint
	@$(BIN)/pytest $(WORKERS) --stage default --ignore tests/conformance

# The static checks run one after the other, beside the tests.
test: setup
	@$(MAKE) --no-print-directory --keep-going --jobs 2 default-tests checks

default-tests: $(STAMP)
	@$(BIN)/pytest $(WORKERS) --stage default

checks: lint types layers rules site

setup: $(STAMP)
	@$(BIN)/python console/bundle.py

$(STAMP): requirements.lock pyproject.toml scripts/setup.sh
	@sh scripts/setup.sh "$(PYTHON)" "$(VENV)"

lint: $(STAMP)
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .

format: $(STAMP)
	@$(BIN)/ruff check --fix .
	@$(BIN)/ruff format .

types: $(STAMP)
	@$(BIN)/mypy

console: $(STAMP)
	@$(BIN)/python console/check.py

layers: $(STAMP)
	@$(BIN)/lint-imports --no-logo

rules: $(STAMP)
	@$(BIN)/python scripts/rules.py

docs: $(STAMP)
	@$(BIN)/python scripts/reference_pages.py
	@$(BIN)/python scripts/http_api.py
	@$(BIN)/python scripts/deploy_folder.py
	@$(BIN)/python scripts/stages_page.py
	@$(BIN)/python scripts/outcomes_page.py
	@$(BIN)/python -m tests.contract.differences
	@$(BIN)/python -m tests.app_contract.differences
	@$(BIN)/python -m benchmarks.report

site: $(STAMP)
	@$(BIN)/mkdocs build

site-serve: $(STAMP)
	@$(BIN)/mkdocs serve

pictures: setup
	@TUTORIAL_PICTURES=docs/images $(BIN)/pytest tests/docs/test_walkthroughs.py tests/docs/test_notebook.py -m browser
	@$(BIN)/python -m tests.console.pictures

bench: setup
	@$(BIN)/python -m benchmarks
	@$(BIN)/python -m benchmarks.report

bench-page: setup
	@$(BIN)/python -m benchmarks --rounds 5 journey
	@$(BIN)/python -m benchmarks --install terminal edits last_step observation second_run peers isolated_map steps step_code
	@$(BIN)/python -m benchmarks --install suspended ray_serve ingress idle slurm executor backup
	@$(BIN)/python -m benchmarks.report

lock: $(STAMP)
	@$(BIN)/uv pip compile pyproject.toml --extra postgresql --extra apps --extra kubernetes --extra tracing --group dev --universal --python-version 3.11 \
		--no-header --no-annotate --no-emit-index-url -q -o requirements.lock

clean:
	[ ! -d .demo ] || chmod -R u+w .demo
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache .demo build
	rm -rf console/node_modules console/generated src/wingbeat/server/pages/bundle
