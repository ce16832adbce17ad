-- The projects that a backfill's user could read when it was created, as a JSON list. Its runs get the trigger's paths in them.
ALTER TABLE backfills ADD COLUMN readable TEXT NOT NULL DEFAULT '[]';
