-- On Knative, the apps of an installation in use may go on using more memory than they request.
INSERT INTO kept_defaults SELECT 'apps_memory_limits' WHERE EXISTS (SELECT 1 FROM projects);
