-- Holds on admission. A row names a queue or a run. With neither, it covers the whole server.
CREATE TABLE pauses (
  queue TEXT NOT NULL,
  org TEXT NOT NULL,
  project TEXT NOT NULL,
  domain TEXT NOT NULL,
  run TEXT NOT NULL,
  since BIGINT NOT NULL,
  paused_by TEXT NOT NULL,
  reason TEXT NOT NULL,
  PRIMARY KEY (queue, org, project, domain, run)
);
-- An installation in use keeps its unlimited number of pending pods.
INSERT INTO kept_defaults SELECT 'pending_pods' WHERE EXISTS (SELECT 1 FROM projects);
