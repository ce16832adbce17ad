-- One row. `name` is random, and the same in every copy of this database. `owner` is the database's owner record.
-- `upgraded` is 1 until an installation from before owner records has claimed its storage.
CREATE TABLE installation (
  name TEXT NOT NULL,
  owner TEXT NOT NULL,
  upgraded INTEGER NOT NULL
);
INSERT INTO installation VALUES ('', '', 0);
UPDATE installation SET upgraded = 1 WHERE EXISTS (SELECT 1 FROM projects);
-- The owner record that each data folder or namespace last saw at a place. It replaces one that was deleted.
CREATE TABLE seen_owners (
  place TEXT NOT NULL,
  home TEXT NOT NULL,
  record TEXT NOT NULL,
  PRIMARY KEY (place, home)
);
