"""One definition of an installation, from which both `wingbeat manifests` and the Helm chart are rendered."""
