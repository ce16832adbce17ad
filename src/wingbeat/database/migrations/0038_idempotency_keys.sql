-- Requests with an Idempotency-Key header. See server/web/idempotency.py. `response` is encrypted, and NULL until the
-- request has succeeded.
CREATE TABLE idempotency_keys (
  id TEXT PRIMARY KEY,
  request_digest TEXT NOT NULL,
  response BLOB,
  created_at BIGINT NOT NULL
);
CREATE INDEX idempotency_keys_by_age ON idempotency_keys (created_at);
