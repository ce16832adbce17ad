CREATE TABLE users (
  name TEXT PRIMARY KEY,
  created_at BIGINT NOT NULL
);

-- The project '*' stands for all projects.
CREATE TABLE user_roles (
  user_name TEXT NOT NULL,
  project TEXT NOT NULL,
  role TEXT NOT NULL,
  PRIMARY KEY (user_name, project)
);

-- `digest` is the SHA-256 of a random key. Revoked keys stay, so that their holders are told why they fail.
CREATE TABLE user_keys (
  id TEXT PRIMARY KEY,
  user_name TEXT NOT NULL,
  digest TEXT NOT NULL,
  created_at BIGINT NOT NULL,
  expires_at BIGINT,
  revoked_at BIGINT
);

CREATE TABLE audit_log (
  occurred_at BIGINT NOT NULL,
  actor TEXT NOT NULL,
  address TEXT NOT NULL,
  operation TEXT NOT NULL,
  project TEXT NOT NULL,
  target TEXT NOT NULL,
  outcome TEXT NOT NULL
);
CREATE INDEX audit_log_by_time ON audit_log (occurred_at);
