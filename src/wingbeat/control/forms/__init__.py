"""Launch forms: task interfaces as JSON Schema, and literals as JSON."""
