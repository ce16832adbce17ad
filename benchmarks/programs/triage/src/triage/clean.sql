SELECT id, team, subject || ' ' || body AS text
FROM raw
WHERE team IS NOT NULL AND status <> 'spam'
ORDER BY id
