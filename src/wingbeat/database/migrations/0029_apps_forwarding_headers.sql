-- On Knative, the apps of an installation in use may rely on the forwarding headers of its load balancer.
INSERT INTO kept_defaults SELECT 'apps_forwarding_headers' WHERE EXISTS (SELECT 1 FROM projects);
