"""The views of tasks, workflows and groups (docs/oncall.md)."""
