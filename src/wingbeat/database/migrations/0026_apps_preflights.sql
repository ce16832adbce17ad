-- The protected apps of an installation in use go on refusing every request without a credential.
INSERT INTO kept_defaults SELECT 'apps_preflights' WHERE EXISTS (SELECT 1 FROM projects);
