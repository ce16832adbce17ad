"""Request fields that Wingbeat does not know or does not implement: which are ignored, and which are refused."""

from wingbeat.execution.fields.notes import carry_over, note_json
from wingbeat.execution.fields.review import Finding, newer_text, review, review_template
from wingbeat.execution.fields.rules import Mode

__all__ = ["Finding", "Mode", "carry_over", "newer_text", "note_json", "review", "review_template"]
