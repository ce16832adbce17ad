-- The results table: scalar inputs and outputs of finished calls, copied from the storage. See database/results.py.
-- The partial index is the queue of calls that are still to be copied, so earlier runs are copied after an upgrade.
ALTER TABLE actions ADD COLUMN in_results INTEGER NOT NULL DEFAULT 0;
CREATE INDEX actions_not_in_results ON actions (org, project, domain, task_name, ended_at)
  WHERE in_results = 0 AND ended_at IS NOT NULL AND action_type = 1 AND phase <> 10 AND cache_status <> 2;

CREATE TABLE results (
  id BIGINT PRIMARY KEY,
  org TEXT NOT NULL,
  project TEXT NOT NULL,
  domain TEXT NOT NULL,
  run TEXT NOT NULL,
  name TEXT NOT NULL,
  task TEXT NOT NULL,
  -- A keyed digest of the secrets that were masked in its cells.
  mask TEXT NOT NULL,
  UNIQUE (org, project, domain, run, name)
);
CREATE INDEX results_by_mask ON results (org, project, domain, task, mask);

CREATE TABLE result_columns (
  id BIGINT PRIMARY KEY,
  org TEXT NOT NULL,
  project TEXT NOT NULL,
  domain TEXT NOT NULL,
  task TEXT NOT NULL,
  name TEXT NOT NULL,
  UNIQUE (org, project, domain, task, name)
);

-- `text` is exact. `number` orders the values of one kind, and is 0 for text.
CREATE TABLE result_cells (
  result_id BIGINT NOT NULL,
  column_id BIGINT NOT NULL,
  kind INTEGER NOT NULL,
  number DOUBLE PRECISION NOT NULL,
  text TEXT NOT NULL,
  PRIMARY KEY (result_id, column_id)
);
CREATE INDEX result_cells_by_value ON result_cells (column_id, kind, number, text, result_id);
