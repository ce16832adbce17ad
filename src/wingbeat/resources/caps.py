"""The names by which a run asks to have its resource requests capped, and records the caps."""

CAP_RESOURCES = "--cap-resources"
LABEL_CAP_RESOURCES = "wingbeat.dev/cap-resources"
ANNOTATION_CAPS = "wingbeat.dev/resource-caps"
"""Set by the server on a run, and inherited by its actions: a JSON object of quantities, `cpu`, `memory` and `gpu`."""
