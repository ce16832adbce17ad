-- The statistics take a new run to have one action, so every index that starts with the run looks as good as the
-- primary key, and a lookup by name could scan the whole run. These conditions hold for all rows. They only keep the
-- planner from using an index for a query that does not imply them: see BY_CREATION in database/queries.py.
DROP INDEX actions_by_parent;
CREATE INDEX actions_by_parent ON actions (org, project, domain, run, parent, created_at, name) WHERE parent IS NOT NULL;
DROP INDEX actions_by_creation;
CREATE INDEX actions_by_creation ON actions (org, project, domain, run, created_at, name) WHERE action_type >= 0;
