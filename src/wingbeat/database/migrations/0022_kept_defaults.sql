-- Settings for which this installation keeps the default of the release that created it.
CREATE TABLE kept_defaults (
  setting TEXT PRIMARY KEY
);
-- A server creates its default project at its first start, after the migrations.
INSERT INTO kept_defaults SELECT 'cache_disk' WHERE EXISTS (SELECT 1 FROM projects);
INSERT INTO kept_defaults SELECT 'keep_audit' WHERE EXISTS (SELECT 1 FROM projects);
INSERT INTO kept_defaults SELECT 'trigger_state' WHERE EXISTS (SELECT 1 FROM projects);
