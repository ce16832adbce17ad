-- How an action that a recovery runs relates to the earlier run. The index finds those of a parent that have changed.
ALTER TABLE actions ADD COLUMN rerun INTEGER NOT NULL DEFAULT 0;
ALTER TABLE actions ADD COLUMN called_at BIGINT;
CREATE INDEX reruns_by_revision ON actions (org, project, domain, run, parent, revision) WHERE rerun > 0;

-- What a recovery needs to know about a run besides its actions; see database/run_facts.py.
CREATE TABLE run_facts (
  org TEXT NOT NULL,
  project TEXT NOT NULL,
  domain TEXT NOT NULL,
  run TEXT NOT NULL,
  kind TEXT NOT NULL,
  name TEXT NOT NULL,
  value TEXT NOT NULL,
  PRIMARY KEY (org, project, domain, run, kind, name, value)
);
