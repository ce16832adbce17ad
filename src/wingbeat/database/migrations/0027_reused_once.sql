-- A run reuses each earlier result at most once, whichever replica is asked: two equal calls are two samples.
CREATE UNIQUE INDEX IF NOT EXISTS actions_by_origin ON actions (org, project, domain, run, recovered_from)
WHERE recovered_from <> '';
