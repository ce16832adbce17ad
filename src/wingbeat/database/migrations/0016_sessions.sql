-- `digest` is the SHA-256 of a random token. A session belongs to a built-in user's key, or else to an identity
-- provider's user, whose groups are a JSON list.
CREATE TABLE sessions (
  digest TEXT PRIMARY KEY,
  user_name TEXT NOT NULL,
  key_id TEXT NOT NULL,
  user_groups TEXT NOT NULL,
  created_at BIGINT NOT NULL,
  expires_at BIGINT NOT NULL
);
CREATE INDEX sessions_by_expiry ON sessions (expires_at);
