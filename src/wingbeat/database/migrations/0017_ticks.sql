-- The ticks of a trigger that did not simply start their run on time. One row stands for the `ticks` consecutive times
-- from `first_at` to `due_at` that were missed together.
CREATE TABLE trigger_ticks (
  org TEXT NOT NULL,
  project TEXT NOT NULL,
  domain TEXT NOT NULL,
  task_name TEXT NOT NULL,
  name TEXT NOT NULL,
  due_at BIGINT NOT NULL,
  first_at BIGINT NOT NULL,
  ticks INTEGER NOT NULL,
  outcome TEXT NOT NULL,
  detail TEXT NOT NULL,
  run TEXT NOT NULL,
  PRIMARY KEY (org, project, domain, task_name, name, due_at)
);

CREATE TABLE backfills (
  id TEXT PRIMARY KEY,
  org TEXT NOT NULL,
  project TEXT NOT NULL,
  domain TEXT NOT NULL,
  task_name TEXT NOT NULL,
  name TEXT NOT NULL,
  first_at BIGINT NOT NULL,
  last_at BIGINT NOT NULL,
  concurrency INTEGER NOT NULL,
  state TEXT NOT NULL,
  error TEXT NOT NULL,
  created_by TEXT NOT NULL,
  created_at BIGINT NOT NULL
);

-- `run` is the name that the time's run has, or will have.
CREATE TABLE backfill_times (
  backfill TEXT NOT NULL,
  due_at BIGINT NOT NULL,
  run TEXT NOT NULL,
  state TEXT NOT NULL,
  PRIMARY KEY (backfill, due_at)
);
