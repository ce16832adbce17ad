-- A cache entry is also found by the content of its input data. Earlier entries have only their own key.
ALTER TABLE cached_outputs ADD COLUMN shape_key TEXT;
ALTER TABLE cached_outputs ADD COLUMN content_key TEXT;
CREATE INDEX cached_outputs_by_content ON cached_outputs (shape_key, content_key) WHERE shape_key IS NOT NULL;

-- A reservation may be of such a key, so its holder finds it by name.
CREATE INDEX cache_reservations_by_holder ON cache_reservations (holder_run, holder_action);
