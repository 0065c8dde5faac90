"""The causes of findings."""
