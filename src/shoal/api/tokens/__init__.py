"""Limits requests with a token to its role and its stacks (rules: core/tokens/). Imported by the first such request."""
